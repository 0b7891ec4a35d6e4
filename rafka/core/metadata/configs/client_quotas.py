"""AlterClientQuotas and DescribeClientQuotas (KIP-546).

The metadata image keeps the latest record of each quota, in `image.carried`. A client may belong to a tenant, an
isolated namespace of the cluster. Its entities are then stored with the tenant's prefix, and it sees no others. A
`Refusal` is an error code with a message.

Source: `ClientQuotaControlManager` and the answers of Kafka 4.4.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from rafka.core.api import alter_client_quotas_response as altered
from rafka.core.api.alter_client_quotas_request import AlterClientQuotasRequest
from rafka.core.api.alter_client_quotas_request import EntryData as Alteration
from rafka.core.api.describe_client_quotas_request import ComponentData, DescribeClientQuotasRequest
from rafka.core.api.describe_client_quotas_response import (
    DescribeClientQuotasResponse,
    EntityData,
    EntryData,
    ValueData,
)
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.image import Image
from rafka.core.metadata.opaque_records import quota_key
from rafka.core.metadata.tenants.limits import refusal_of_long_names, reserve_entries
from rafka.core.quota.entity import (
    ANY,
    DEFAULT,
    ENTITY_TYPES,
    EXACT,
    IP,
    QuotaEntity,
    entity_of,
    keys_of,
    stored_entity,
    visible_entity,
    wrong_entity,
    wrong_quota,
)
from rafka.core.stored.client_quota_record import ClientQuotaRecord
from rafka.core.stored.client_quota_record import EntityData as StoredEntity

CHANGES_MAX: Final = 10_000
_TOO_MANY: Final = Refusal(ErrorCode.POLICY_VIOLATION, f"A request may change at most {CHANGES_MAX} quotas.")
_REPEATED: Final = Refusal(ErrorCode.INVALID_REQUEST, "The request names this entity twice.")


def alter_client_quotas(request: AlterClientQuotasRequest, context: ControllerContext) -> ControllerResult:
    """Set and remove quotas. Each entity succeeds or fails as a whole."""
    is_too_large = sum(len(entry.ops) for entry in request.entries) > CHANGES_MAX
    outcomes: dict[QuotaEntity, tuple[Alteration, list[Message] | Refusal]] = {}
    for entry in request.entries:
        entity = entity_of((component.entity_type, component.entity_name) for component in entry.entity)
        refusal: Refusal | None = None
        if is_too_large:
            refusal = _TOO_MANY
        elif entity in outcomes:
            refusal = _REPEATED
        outcomes[entity] = entry, refusal or _records(entity, entry, context)
    response = altered.AlterClientQuotasResponse()
    records: list[Message] = []
    for entry, outcome in outcomes.values():
        response.entries.append(
            alteration_result(entry, outcome if isinstance(outcome, Refusal) else Refusal(ErrorCode.NONE))
        )
        if isinstance(outcome, list) and not request.validate_only:
            records += outcome
    return ControllerResult(response, records)


def alteration_result(entry: Alteration, error: Refusal) -> altered.EntryData:
    """Return the response to one entry of an AlterClientQuotas."""
    entity = [
        altered.EntityData(entity_type=component.entity_type, entity_name=component.entity_name)
        for component in entry.entity
    ]
    return altered.EntryData(error_code=error.code, error_message=error.message, entity=entity)


def _records(entity: QuotaEntity, entry: Alteration, context: ControllerContext) -> list[Message] | Refusal:
    """Return the records for those operations of an entry that change something."""
    if refusal := refusal_of_long_names(context.client.tenant, *dict(entity).values()):
        return refusal
    problem = wrong_entity(entity)
    if context.client.tenant and IP in dict(entity):
        problem = "A tenant cannot set the quota of an IP address."
    entity = stored_entity(entity, context.client.tenant)
    if len({op.key for op in entry.ops}) < len(entry.ops):
        problem = "The entity's changes name a quota twice."
    settings = [op for op in entry.ops if not op.remove]
    for op in settings:
        problem = problem or wrong_quota(op.key, op.value, keys_of(entity))
    if problem is not None:
        return Refusal(ErrorCode.INVALID_REQUEST, problem)
    # A tenant may store only a limited number of quotas.
    added = sum(stored_quota(context.image, entity, op.key) is None for op in settings)
    if refusal := reserve_entries("quotas", added, lambda: len(list(_visible_quotas(context))), context):
        return refusal
    stored = [StoredEntity(entity_type=entity_type, entity_name=name) for entity_type, name in entity]
    records: list[Message] = []
    for op in entry.ops:
        wanted = None if op.remove else op.value
        if wanted != stored_quota(context.image, entity, op.key):
            records.append(
                ClientQuotaRecord(entity=stored, key=op.key, value=wanted or 0.0, remove=op.remove)
            )
    return records


def stored_quota(image: Image, entity: QuotaEntity, key: str) -> float | None:
    """Return the value that an entity sets for a key."""
    record = image.carried.get(quota_key(dict(entity), key))
    return record.value if isinstance(record, ClientQuotaRecord) else None


def describe_client_quotas(
    request: DescribeClientQuotasRequest, context: ControllerContext
) -> ControllerResult:
    """List the quotas of the entities that match a filter."""
    refusal = _refusal(request.components)
    if refusal is not None:
        body = DescribeClientQuotasResponse(
            error_code=refusal.code, error_message=refusal.message, entries=None
        )
        return ControllerResult(body, [])
    values_by_entity: dict[QuotaEntity, list[ValueData]] = {}
    for entity, record in _visible_quotas(context):
        if _matches(dict(entity), request):
            values_by_entity.setdefault(entity, []).append(ValueData(key=record.key, value=record.value))
    entries = [
        EntryData(
            entity=[EntityData(entity_type=entity_type, entity_name=name) for entity_type, name in key],
            values=values,
        )
        for key, values in values_by_entity.items()
    ]
    return ControllerResult(DescribeClientQuotasResponse(entries=entries), [])


def _visible_quotas(context: ControllerContext) -> Iterator[tuple[QuotaEntity, ClientQuotaRecord]]:
    for record in context.image.carried.values():
        if isinstance(record, ClientQuotaRecord):
            stored = entity_of((component.entity_type, component.entity_name) for component in record.entity)
            if (entity := visible_entity(stored, context.client.tenant)) is not None:
                yield entity, record


def _matches(entity: Mapping[str, str | None], request: DescribeClientQuotasRequest) -> bool:
    if request.strict and len(entity) != len(request.components):
        return False
    return all(
        component.entity_type in entity
        and (component.match_type == ANY or entity[component.entity_type] == component.match)
        for component in request.components
    )


def _refusal(components: Sequence[ComponentData]) -> Refusal | None:
    invalid = ErrorCode.INVALID_REQUEST
    seen: list[str] = []
    for component in components:
        entity_type = component.entity_type
        if entity_type not in ENTITY_TYPES:
            code = ErrorCode.UNSUPPORTED_VERSION if entity_type else invalid
            return Refusal(code, f"The entity type '{entity_type}' is not one of {', '.join(ENTITY_TYPES)}.")
        if entity_type in seen:
            return Refusal(invalid, f"The filter names the entity type {entity_type} twice.")
        if component.match_type not in (EXACT, DEFAULT, ANY):
            return Refusal(invalid, f"There is no match type {component.match_type}.")
        if (component.match_type == EXACT) == (component.match is None):
            return Refusal(invalid, "An exact match needs a name, and the other match types take none.")
        seen.append(entity_type)
    if "ip" in seen and len(seen) > 1:
        return Refusal(invalid, "A filter cannot combine ip with user or client-id.")
    return None
