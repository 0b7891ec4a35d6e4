"""Parses the statements that create, drop and list continuous queries, and keeps their definitions in a topic."""

import re
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import Any, NamedTuple

import attrs

from rafka.client.blocking import Admin, Producer
from rafka.client.errors import BrokerError, NotAuthorized, NotThere
from rafka.client.positions import TopicAncestry, look_up_histories
from rafka.client.reports.lineage.record import ProgramRecord, read_record
from rafka.client.views import (
    VIEWS_TOPIC,
    ViewDefinition,
    read_definitions,
    read_last_failure,
)
from rafka.core.errors import ErrorCode, RafkaError
from rafka.net.compression import Compression

LOOK_S = 1.0
"""How often a runner reads the definitions."""
STOP_S = 90
"""How long DROP waits for the instances to stop. It is longer than a dead instance stays in its group."""
_STATES = {"empty": "stopped", "dead": "stopped", "notready": "waiting"}
"""A query's state by that of its streams group, where it is not "running"."""
_COMPACTED = {"cleanup.policy": "compact"}
_GAP = r"(?:\s|--[^\n]*+|/\*.*?\*/)"
"""Matches one piece of white space or one comment. Each space in the patterns below stands for any number of them."""
_NAME = r'(?P<name>"[^"]+"|[\w.-]+)'
_COLUMN = r'"(?:[^"]|"")+"|\w+'
_PRIMARY_KEY = (
    rf"(?:primary key{_GAP}*+\((?P<key>(?:\s*+(?:{_COLUMN})\s*+,)*\s*+(?:{_COLUMN})\s*+)\){_GAP}*+)?"
)
_END = rf"(?:{_GAP}|;)*+\Z"
_FORMS = {
    "create": rf"create materialized view (?P<lenient>if not exists )?{_NAME} {_PRIMARY_KEY}as\b(?P<query>.*)",
    "insert": rf"insert into {_NAME}{_GAP}*+{_PRIMARY_KEY}(?P<query>(?:\({_GAP}*+)*(?:select|from|with)\b.*)",
    "drop": rf"drop (?:materialized )?view (?P<lenient>if exists )?{_NAME}{_END}",
    "stop": rf"drop insert into (?P<lenient>if exists )?{_NAME}{_END}",
    "show": rf"show (?:materialized )?views{_END}",
}
_ADVICE = {
    r"create or replace materialized": "CREATE OR REPLACE is not supported: DROP the view first",
    r"create materialized": (
        "write CREATE MATERIALIZED VIEW [IF NOT EXISTS] name [PRIMARY KEY (column, …)] AS SELECT …;"
        " name columns with AS"
    ),
    r"create (or replace )?view": "a view must be materialized: write CREATE MATERIALIZED VIEW",
    r"insert": "write INSERT INTO topic SELECT …, without a list of columns; for VALUES, use `rafka produce`",
}
"""The advice for statements that resemble one of `_FORMS`, but are not supported."""


class ViewStatement(NamedTuple):
    """A parsed statement about continuous queries."""

    verb: str
    """One of the keys of `_FORMS`."""
    name: str
    query: str
    is_lenient: bool
    """Whether the statement has IF EXISTS or IF NOT EXISTS."""
    primary_key: tuple[str, ...] = ()


def view_statement(text: str) -> ViewStatement | None:
    """Parse a statement about continuous queries, or return None for any other. DuckDB's parser does not know them."""

    def head(form: str) -> re.Match[str] | None:
        return re.match(f"{_GAP}*+" + form.replace(" ", f"{_GAP}++"), text, re.IGNORECASE | re.DOTALL)

    for verb, form in _FORMS.items():
        if match := head(form):
            parts = match.groupdict()
            name, query = parts.get("name", "").strip('"'), parts.get("query", "").strip()
            key = tuple(
                column[1:-1].replace('""', '"') if column.startswith('"') else column
                for column in re.findall(_COLUMN, parts.get("key") or "")
            )
            return ViewStatement(verb, name, query, bool(parts.get("lenient")), key)
    for form, advice in _ADVICE.items():
        if head(form):
            raise RafkaError(advice)
    return None


class ViewCatalog:
    """The continuous queries of a cluster. `options` are client settings. All methods raise RafkaError."""

    def __init__(self, admin: Admin, bootstrap: str, **options: Any) -> None:
        self._admin, self._bootstrap, self._options = admin, bootstrap, options

    def definitions(self) -> dict[str, ViewDefinition]:
        views = self._admin.perform(
            lambda cluster: read_definitions(cluster.topology, Compression()), VIEWS_TOPIC
        )
        return {view.name: view for view in views}

    def add(self, view: ViewDefinition) -> None:
        """Create a query's topics and store its definition. Of two views with one name, the first to create the
        topic wins.
        """
        self._ensure(VIEWS_TOPIC, 1, _COMPACTED)
        if view.failed_topic in self._admin.list_topics():
            raise RafkaError(
                f"there is a topic {view.failed_topic} already: {view.name} needs that name for records that fail"
            )
        is_table = view.is_view or bool(view.details and view.details.can_retract)
        settings = _COMPACTED if is_table else self._retention_of_sources(view)
        if not self._ensure(view.name, view.partitions, settings) and view.is_view:
            raise RafkaError(f"there is a topic {view.name} already: a view needs a name of its own")
        self._ensure(view.failed_topic, 1, {})
        topics = {source.topic for source in view.sources.values()} | ({view.name} if view.is_view else set())
        deadline = time.monotonic() + STOP_S
        # A broker may not know of the new topic yet.
        while len(histories := self._histories(topics)) < len(topics):
            if time.monotonic() > deadline:
                raise RafkaError(f"there is no topic {min(topics - histories.keys())}")
            time.sleep(0.2)
        ids = {topic: history.topic_id.hex() for topic, history in histories.items()}
        headers = [view.details.header()] if view.details else []
        self._write(view.name, attrs.evolve(view, topic_ids=ids).encode(), headers)

    def settings(self, topic: str) -> dict[str, str | None]:
        """Return a topic's settings, or none if the topic is missing or the user may not see them."""
        try:
            return {name: entry.value for name, entry in self._admin.describe_configs(topic).items()}
        except (NotAuthorized, NotThere):
            return {}

    def retention_ms(self, topic: str) -> float | None:
        """Return the age at which a topic deletes records, which may be infinite; None if it is unknown."""
        if not (settings := self.settings(topic)):
            return None
        retention_ms = int(settings.get("retention.ms") or -1)
        return (
            retention_ms if retention_ms >= 0 and "delete" in (settings.get("cleanup.policy") or "") else inf
        )

    def sources_retention_ms(self, view: ViewDefinition) -> float | None:
        """Return the longest known retention among a query's sources."""
        retentions = (self.retention_ms(source.topic) for source in view.sources.values())
        return max((retention for retention in retentions if retention is not None), default=None)

    def _retention_of_sources(self, view: ViewDefinition) -> dict[str, str]:
        """Return the settings with which a topic keeps results, which have their sources' times, as long as those."""
        retention_ms = self.sources_retention_ms(view)
        return (
            {}
            if retention_ms is None
            else {"retention.ms": "-1" if retention_ms == inf else str(retention_ms)}
        )

    def drop(self, view: ViewDefinition) -> None:
        """Stop a query, and delete its state and its failures. A view's topic goes too."""
        readers = [
            other.name
            for other in self.definitions().values()
            if view.is_view and any(source.topic == view.name for source in other.sources.values())
        ]
        if readers:
            raise RafkaError(f"{view.name} is read by {', '.join(readers)}: drop that first")
        self._write(view.name, None)
        time.sleep(2 * LOOK_S)  # a runner that has just read the definition is not in the group yet
        view_topics = (view.name, view.failed_topic) if view.is_view else (view.failed_topic,)
        deadline = time.monotonic() + STOP_S
        while not self._delete_group(view.application):
            if time.monotonic() > deadline:
                raise RafkaError(
                    f"{view.name} is dropped, but still runs: when it has stopped, delete the topics "
                    f"{', '.join(view_topics)} and {view.application}-*"
                )
            time.sleep(0.2)
        for topic in self._admin.list_topics(internal=True):
            if topic in view_topics or topic.startswith(f"{view.application}-"):
                with suppress(NotThere):
                    self._admin.delete_topic(topic)

    def state(self, view: ViewDefinition) -> str:
        """Return "running", "stopped", or "waiting" if the query's instances wait for its topics."""
        groups = {group.group_id: group.state.lower() for group in self._admin.list_groups()}
        return _STATES.get(groups.get(view.application, "empty"), "running")

    def report(self, view: ViewDefinition) -> ProgramRecord | None:
        """Return what a query's runner has last reported, if anything. Raises NotAuthorized."""
        return self._admin.perform(
            lambda cluster: read_record(cluster.topology, view.application), "the state of a view"
        )

    def last_failure(self, view: ViewDefinition) -> str:
        """Return the error of the last record that a query has set aside, or "" if there is none to be seen."""
        with suppress(NotAuthorized, NotThere):
            return self._admin.perform(
                lambda cluster: read_last_failure(cluster.topology, Compression(), view), view.failed_topic
            )
        return ""

    def broken(self, views: Collection[ViewDefinition]) -> dict[str, str]:
        """Return the reason for each query that cannot go on, because one of its topics has been replaced."""
        histories = self._histories({topic for view in views for topic in view.topic_ids})
        return {
            view.name: f"the topic {topic} was deleted and created again: drop the query, and create it again"
            for view in views
            for topic, recorded_id in view.topic_ids.items()
            if topic in histories and recorded_id not in histories[topic].identities(bytes.hex)
        }

    def widen(self, followers: Mapping[str, Collection[str]]) -> None:
        """Add partitions to each topic in `followers`, until it has as many as the largest of the topics that it
        follows.
        """

        def count(topic: str) -> int:
            return len(self._admin.describe_topic(topic).partitions)

        for topic, sources in followers.items():
            with suppress(NotThere):
                if (needed := max(map(count, sources))) > count(topic):
                    self._admin.create_partitions(topic, needed)

    def _histories(self, topics: Collection[str]) -> dict[str, TopicAncestry]:
        """Return the present and earlier ids of the topics that exist and may be seen."""
        if not topics:
            return {}
        return self._admin.perform(
            lambda cluster: look_up_histories(cluster.topology, sorted(topics)), "topic ids"
        )

    def _delete_group(self, name: str) -> bool:
        try:
            self._admin.delete_group(name)
        except BrokerError as error:
            if error.code == ErrorCode.NON_EMPTY_GROUP:
                return False
            if error.code != ErrorCode.GROUP_ID_NOT_FOUND:  # it has never run
                raise
        return True

    def _ensure(self, topic: str, partitions: int, settings: dict[str, str]) -> bool:
        """Create a topic, and return whether it is new."""
        if topic in self._admin.list_topics(internal=True):
            return False
        try:
            self._admin.create_topic(topic, partitions=partitions, configs=settings)
        except BrokerError as error:
            if error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                raise
            return False
        return True

    def _write(self, name: str, data: bytes | None, headers: Sequence[tuple[str, bytes]] = ()) -> None:
        with Producer(self._bootstrap, **self._options) as producer:
            producer.send(VIEWS_TOPIC, data, key=name.encode(), headers=headers)
            producer.flush()
