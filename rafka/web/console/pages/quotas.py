"""The quotas of users, client ids and addresses."""

import re
from operator import itemgetter

from starlette.responses import Response

from rafka.client.security.matching import why_no_client
from rafka.core.quota import entity as quota
from rafka.core.security.acl.model import AclOperation
from rafka.core.security.acl.names import user_name_of
from rafka.web.console.page import PageError, PageRequest, SortKeys
from rafka.web.console.permissions import cluster_grant, refuse_without
from rafka.web.console.rendering import url

DEFAULT_NAME = "<default>"
KEYS = {
    quota.PRODUCER_BYTE_RATE: "Produced bytes a second",
    quota.CONSUMER_BYTE_RATE: "Consumed bytes a second",
    quota.REQUEST_PERCENTAGE: "Percent of a thread's time",
    quota.MUTATION_RATE: "Partitions created or deleted a second",
    quota.CONNECTION_RATE: "New connections a second",
}


async def listing(page: PageRequest) -> Response:
    """Show each quota of each entity."""
    rows = [
        ({kind: DEFAULT_NAME if name is None else name for kind, name in entry.entity.items()}, key, limit)
        for entry in await page.admin.describe_client_quotas()
        for key, limit in entry.values.items()
    ]
    orders: SortKeys[tuple[dict[str, str], str, float]] = {
        "Applies to": lambda row: str(row[0]),
        "Quota": itemgetter(1),
        "Limit": itemgetter(2),
    }
    quotas = page.listed(rows, orders=orders)
    return page.render(
        "access/quotas.html",
        quotas=quotas,
        keys=KEYS,
        default_name=DEFAULT_NAME,
        grant=await cluster_grant(page),
    )


async def alter(page: PageRequest) -> Response:
    """Set one quota."""
    if not re.fullmatch(r"[0-9]{1,19}(\.[0-9]+)?", limit := page.text("limit").strip()):
        raise PageError("The limit must be a positive number, without a unit or separators.")
    names = {kind: page.text(kind).strip() for kind in quota.ENTITY_TYPES}
    names[quota.USER] = user_name_of(names[quota.USER])
    entity, key = _entity(names), page.choice("key", KEYS)
    if why := why_no_client(entity):
        raise PageError(f"The quota would have no effect: {why}.")
    if problem := quota.wrong_entity(entity) or quota.wrong_quota(key, float(limit), quota.keys_of(entity)):
        raise PageError(problem)
    await refuse_without(page, AclOperation.ALTER_CONFIGS)
    before = await _limit_text(page, entity, key)
    effect = f"This sets {key} of {quota.entity_text(entity)} to {limit}{before}. Clients above it are slowed down."
    if question := page.question("Set quota", effect, url("/quotas")):
        return question
    await page.admin.alter_client_quotas(dict(entity), {key: float(limit)})
    return page.done(f"Set {key} of {quota.entity_text(entity)}.", url("/quotas"))


async def delete(page: PageRequest) -> Response:
    """Remove one quota."""
    entity, key = _entity({kind: page.text(kind) for kind in quota.ENTITY_TYPES}), page.text("key")
    await refuse_without(page, AclOperation.ALTER_CONFIGS)
    before = await _limit_text(page, entity, key)
    effect = f"This removes {key} of {quota.entity_text(entity)}{before}. A more general quota, if any, then applies."
    if question := page.question("Remove quota", effect, url("/quotas")):
        return question
    await page.admin.alter_client_quotas(dict(entity), {key: None})
    return page.done(f"Removed {key} of {quota.entity_text(entity)}.", url("/quotas"))


async def _limit_text(page: PageRequest, entity: quota.QuotaEntity, key: str) -> str:
    """Return a remark with the entity's present limit, or "" if it has none."""
    for entry in await page.admin.describe_client_quotas(dict(entity)):
        if entry.entity == dict(entity) and key in entry.values:
            return f" (it is {entry.values[key]:,.15g} now)"
    return ""


def _entity(fields: dict[str, str]) -> quota.QuotaEntity:
    names = {kind: name for kind, name in fields.items() if name}
    if not names:
        raise PageError(
            f"Name a user, a client id or an address; {DEFAULT_NAME} stands for each without its own."
        )
    return quota.entity_of((kind, None if name == DEFAULT_NAME else name) for kind, name in names.items())
