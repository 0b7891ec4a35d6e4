"""The settings of a topic, a group or a broker, each with the broker's description of it."""

import re
import time
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from starlette.responses import Response

from rafka.client.configs import alter_configs, describe_configs, setting_steps
from rafka.client.errors import NotAuthorized, check_exists
from rafka.client.offsets import EARLIEST, TopicPartition
from rafka.client.reports.coverage import copies_left_plain
from rafka.client.reports.groups import SHARE
from rafka.client.reports.offset_reset import ResetGoal, reset_targets
from rafka.client.reports.records import offsets_at
from rafka.common.formats.units import counted, setting_in_base_unit, size_text
from rafka.core.api.describe_configs_response import DescribeConfigsResourceResult
from rafka.core.config import sources
from rafka.core.config.resource_types import BROKER, GROUP, TOPIC
from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.core.config.topic import TOPIC_SETTINGS
from rafka.web.console.page import PageError, PageRequest, SortKeys
from rafka.web.console.records.content import MASK
from rafka.web.console.rendering import setting_hint, url
from rafka.web.console.topics import RETENTION_KEYS, TopicRetention, settings_of, topic_page, usages_of

SOURCES = {
    sources.DYNAMIC_TOPIC: "topic",
    sources.DYNAMIC_BROKER: "broker, while running",
    sources.DYNAMIC_ALL_BROKERS: "all brokers",
    sources.STATIC: "broker",
    sources.DYNAMIC_GROUP: "group",
}
COMMON = (*RETENTION_KEYS, "min.insync.replicas", "max.message.bytes", "compression.type")
"""The settings of a topic that people look for most."""


class SettingRow(NamedTuple):
    """One setting, as a row of the table."""

    name: str
    value: str | None
    source: str
    """Where the value was set, or "" for a default."""
    inherited: str | None
    """The value that would apply without that source, if the broker reports it."""
    sentence: str


ORDERS: SortKeys[SettingRow] = {"Setting": lambda row: row.name, "Set by": lambda row: row.source or None}


async def of_topic(page: PageRequest) -> Response:
    """Show a topic's settings."""
    name = page.text("topic")
    settings = page.listed(await _settings(page, TOPIC, name, first=COMMON), _searched, 100, ORDERS)
    return await topic_page(
        page, "topic/settings.html", settings=settings, target=partial(url, "/topics", name, "settings")
    )


async def of_group(page: PageRequest) -> Response:
    """Show a group's settings, first those that its type uses."""
    group = await page.admin.describe_group(page.text("id"))
    first = ("share.", "errors.") if group.type == SHARE else (f"{group.type}.",)
    settings = page.listed(await _settings(page, GROUP, group.group_id, first=first), _searched, 100, ORDERS)
    target = partial(url, "/group/settings", id=group.group_id)
    return page.render("group/settings.html", group=group, settings=settings, target=target)


async def of_broker(page: PageRequest) -> Response:
    """Show a broker's settings, below the place for its load."""
    node = page.number("broker")
    if all(broker.node_id != node for broker in (await page.admin.metadata([])).brokers):
        raise PageError(f"No broker {node} is running.", 404)
    try:
        rows = await _settings(page, BROKER, str(node), node)
    except NotAuthorized:  # the load needs another permission
        return page.render("broker.html", 403, node=node, settings=None)
    return page.render(
        "broker.html", node=node, settings=page.listed(rows, _searched, 50, ORDERS), target=None
    )


async def alter(page: PageRequest) -> Response:
    """Set or reset one setting of a topic."""
    return await _alter(page, TOPIC, page.text("topic"), url("/topics", page.text("topic"), "settings"))


async def alter_group(page: PageRequest) -> Response:
    """Set or reset one setting of a group."""
    return await _alter(page, GROUP, page.text("id"), url("/group/settings", id=page.text("id")))


async def _alter(page: PageRequest, kind: int, owner: str, back: str) -> Response:
    """Set or reset one setting, after asking for confirmation.

    `kind` is Kafka's resource type, `owner` is the name of the topic or group, and `back` is the page to return to.
    """
    name, text = page.text("name"), None if page.text("reset") else page.text("value").strip()
    text = text and setting_in_base_unit(name, text)
    keys = {owner: text} if text and (kind, name) == (TOPIC, ENCRYPTION_KEY) else {}
    if keys and (copies := await page.admin.perform(copies_left_plain, keys)):
        raise PageError(f"{'; '.join(copies)}.", 409)
    row = next((setting for setting in await _settings(page, kind, owner) if setting.name == name), None)
    if row is None:
        raise PageError(f"{'Topics' if kind == TOPIC else 'Groups'} have no setting {name}.")
    steps = {(kind, owner): setting_steps({name: text})}
    await page.admin.perform(lambda _: alter_configs(steps, on_refusal=check_exists, validate_only=True))
    effect = f"This changes a setting of {owner}. {row.sentence.replace('`', '')}"
    if "retention" in name or name == "cleanup.policy":
        effect += " Records that the new value does not keep are deleted for good."
    after = row.inherited or "the default" if text is None else text
    # The confirmation counts at the time of its question, since records go on ageing.
    asked_ms = page.number("asked", time.time_ns() // 1_000_000)
    kept_from: object = None
    if kind == TOPIC and name in RETENTION_KEYS:
        sentence, kept_from = await _expiring(page, name, after, asked_ms)
        effect += sentence
    table = [("Setting", "Now", "After"), (name, _with_unit(name, row.value), _with_unit(name, after))]
    plan = {"asked": asked_ms}
    if question := page.question(
        "Change setting", effect, back, table=table, plan=plan, basis=(table, kept_from)
    ):
        return question
    await page.admin.alter_configs(owner, {name: text}, kind)
    return page.done(f"{'Reset' if text is None else 'Changed'} {name}.", back)


def _with_unit(name: str, text: str | None) -> str | None:
    return f"{text} ({hint})" if (hint := setting_hint(text, name)) else text


async def _expiring(
    page: PageRequest, name: str, text: str, at_ms: int
) -> tuple[str, dict[TopicPartition, int]]:
    """Return what a new setting would delete of the page's topic, and the first offsets that its age limit keeps."""
    topic_name = page.text("topic")
    settings = (await settings_of(page, [topic_name], RETENTION_KEYS)).get(topic_name, {})
    retention = TopicRetention.of(settings | {name: text})
    usage = (await usages_of(page, [await page.topic()]))[topic_name].partitions
    kept_from: dict[TopicPartition, int] = {}
    amounts = []
    if retention.ms is not None and name != "retention.bytes":
        partitions = [TopicPartition(topic_name, index) for index in usage]
        goal = ResetGoal("datetime", max(0, at_ms - retention.ms))
        kept_from = await page.admin.perform(reset_targets, dict.fromkeys(partitions), goal)
        starts = await page.admin.perform(offsets_at, partitions, EARLIEST)
        count = sum(max(kept_from[partition] - starts[partition], 0) for partition in partitions)
        amounts.append(f"{counted(count, 'record')} by age" if count else "")
    sizes = [partition.size_bytes for partition in usage.values()]
    if retention.size_bytes is not None and name != "retention.ms":
        if None in sizes:
            return " How much that is, is unknown.", kept_from
        excess = sum(max((size or 0) - retention.size_bytes, 0) for size in sizes)
        amounts.append(f"{size_text(excess)} by size" if excess else "")
    if any(amounts):
        return f" Now, that is up to {' and '.join(filter(None, amounts))}.", kept_from
    return " Now, no record is beyond that limit." if amounts else "", kept_from


async def _settings(
    page: PageRequest, kind: int, name: str, node: int | None = None, first: Sequence[str] = ()
) -> list[SettingRow]:
    """Return the resource's own settings, then those whose names begin as one of `first`, then the rest."""

    def rank(entry: DescribeConfigsResourceResult) -> tuple[bool, int, int, str]:
        priority = next(
            (priority for priority, start in enumerate(first) if entry.name.startswith(start)), len(first)
        )
        return (
            entry.config_source not in (sources.DYNAMIC_TOPIC, sources.DYNAMIC_GROUP),
            priority,
            entry.config_source,
            entry.name,
        )

    (result,) = await page.admin.perform(
        lambda _: describe_configs(
            [(kind, name)],
            on_refusal=_check_code,
            node=node,
            include_synonyms=True,
            include_documentation=True,
        )
    )
    return [_row(entry) for entry in sorted(result.configs, key=rank)]


def _check_code(code: int, name: str, _message: str | None) -> None:
    check_exists(code, name)


def _row(entry: DescribeConfigsResourceResult) -> SettingRow:
    """Convert an entry of DescribeConfigs. Its first synonym from another source gives the inherited value."""
    source = "" if entry.config_source == sources.DEFAULT else SOURCES.get(entry.config_source, "")
    fallback = next((synonym for synonym in entry.synonyms if synonym.source != entry.config_source), None)
    inherited = None if fallback is None else fallback.value
    if fallback is not None and not fallback.name.endswith(entry.name.rpartition(".")[2]):
        inherited = f"{fallback.name}={inherited}"  # its unit may differ, as that of log.retention.hours
    if fallback is None and entry.config_source == sources.DYNAMIC_TOPIC and entry.name in TOPIC_SETTINGS:
        inherited = TOPIC_SETTINGS[entry.name].default
    # Apache Kafka sends paragraphs of HTML.
    text = re.sub(r"</?(?:a|b|br|code|i|li|p|ul)\b[^<>]*>", "", entry.documentation or "")
    sentence = re.split(r"(?<=\.)\s+(?=[A-Z])", text, maxsplit=1)[0] if len(text) > 200 else text
    return SettingRow(entry.name, MASK if entry.is_sensitive else entry.value, source, inherited, sentence)


def _searched(row: SettingRow) -> str:
    return f"{row.name} {row.sentence}"
