"""The settings of a topic or a broker, each with the broker's own sentence on it."""

import re
from typing import NamedTuple

from starlette.responses import Response

from rafka.client.admin import BROKER, TOPIC
from rafka.client.errors import check_exists
from rafka.client.reports.descriptions import DEFAULT_SOURCE
from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_configs_response import DescribeConfigsResourceResult, DescribeConfigsResponse
from rafka.core.config.topic import TOPIC_SETTINGS
from rafka.web.console.page import PageError, PageRequest
from rafka.web.console.records.content import MASK
from rafka.web.console.rendering import url

TOPIC_SOURCE = 1
SOURCES = {TOPIC_SOURCE: "topic", 2: "broker, while running", 3: "all brokers", 4: "broker"}


class SettingRow(NamedTuple):
    """source: "" for a default; inherited: the value without that source, if the broker tells it."""

    name: str
    value: str | None
    source: str
    inherited: str | None
    sentence: str


async def of_topic(page: PageRequest) -> Response:
    """Show a topic's settings."""
    rows = await _settings(page, TOPIC, page.text("topic"), None)
    return page.render("topic/settings.html", settings=page.listed(rows, _searched, 100))


async def of_broker(page: PageRequest) -> Response:
    """Show a broker's settings."""
    node = page.number("broker")
    if all(one.node_id != node for one in (await page.admin.metadata([])).brokers):
        raise PageError(f"No broker {node} is running.", 404)
    rows = await _settings(page, BROKER, str(node), node)
    return page.render("broker.html", node=node, settings=page.listed(rows, _searched))


async def alter(page: PageRequest) -> Response:
    """Set or reset one setting of a topic."""
    topic, name = page.text("topic"), page.text("name")
    text = None if page.text("reset") else page.text("value").strip()
    back = url("/topics", topic, "settings")
    if page.is_confirmed:
        await page.admin.alter_configs(topic, {name: text})
        return page.done(f"{'Reset' if text is None else 'Changed'} {name}.", back)
    row = next((one for one in await _settings(page, TOPIC, topic, None) if one.name == name), None)
    if row is None:
        raise PageError(f"Topics have no setting {name}.")
    effect = f"This changes a setting of {topic}. {row.sentence}"
    if "retention" in name or name == "cleanup.policy":
        effect += " Records that the new value does not keep are deleted for good."
    after = row.inherited or "the default" if text is None else text
    return page.confirm(
        "Change setting", effect, back, table=[("Setting", "Now", "After"), (name, row.value, after)]
    )


async def _settings(page: PageRequest, kind: int, name: str, node: int | None) -> list[SettingRow]:
    resource = DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=None)
    request = DescribeConfigsRequest(resources=[resource], include_synonyms=True, include_documentation=True)
    (result,) = (await page.admin.call(request, DescribeConfigsResponse, node=node)).results
    check_exists(result.error_code, name)
    return [_row(one) for one in sorted(result.configs, key=lambda one: (one.config_source, one.name))]


def _row(entry: DescribeConfigsResourceResult) -> SettingRow:
    source = "" if entry.config_source == DEFAULT_SOURCE else SOURCES.get(entry.config_source, "")
    below = next((one for one in entry.synonyms if one.source != entry.config_source), None)
    inherited = None if below is None else below.value
    if below is not None and not below.name.endswith(entry.name.rpartition(".")[2]):
        inherited = f"{below.name}={inherited}"  # its unit may differ, as that of log.retention.hours
    if below is None and entry.config_source == TOPIC_SOURCE and entry.name in TOPIC_SETTINGS:
        inherited = TOPIC_SETTINGS[entry.name].default
    # Apache Kafka sends paragraphs of HTML.
    text = re.sub(r"</?(?:a|b|br|code|i|li|p|ul)\b[^<>]*>", "", entry.documentation or "")
    sentence = re.split(r"(?<=\.)\s+(?=[A-Z])", text, maxsplit=1)[0] if len(text) > 200 else text
    return SettingRow(entry.name, MASK if entry.is_sensitive else entry.value, source, inherited, sentence)


def _searched(row: SettingRow) -> str:
    return f"{row.name} {row.sentence}"
