"""Reads the definitions and the rows of continuous SQL queries, with nothing but an ordinary client.

A view is a query whose result table is kept up to date in a compacted topic. The definitions of all continuous
queries are in the compacted topic `_rafka_views`, the catalog, or in a team's own (`catalogs.py`). Its keys are:

    NAME             the definition of a query
    NAME/next        a new version of the query, while that is being built
    retired/PREFIX   a version that is no longer needed, until its group and its topics have been deleted
    NAME/unfinished  a query whose topics are being created or deleted, so that the statement can be repeated

The value of a definition's record is a `ViewDefinition` in JSON. `decode` rejects a value with a field that it does not
know, so whatever an older reader may ignore is stored in headers: `ViewDetails`, `ViewErasure` and `ViewReplacement`.

A definition has the query twice. `details.query` is what the user wrote, and `query` is what runs. They differ if the
planner has added a grouping by the primary key, or has *translated* the query: rewritten it so that DuckDB compares and
computes as the database does from which the tables were captured. The translation rests on *traits*, the facts about a
column that its JSON values do not show, such as a collation or an enum's order (`common/formats/column_traits.py`).
"""

import json
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from enum import StrEnum
from typing import Any, Final

import attrs

from rafka.client.batches.ranges import committed_reader
from rafka.client.catalogs import team_topics
from rafka.client.errors import check_exists
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology, metadata_request
from rafka.client.offsets import (
    EARLIEST,
    LATEST,
    READ_COMMITTED,
    TopicPartition,
    ask_leaders,
)
from rafka.client.reports.records import fetch_batches
from rafka.client.script import Steps, call
from rafka.common.formats.column_traits import TableTraits
from rafka.common.formats.stored_json import read_stored
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import ErrorCode, RafkaError
from rafka.core.record.compression import Codecs
from rafka.core.record.reader import Headers, RecordRow
from rafka.core.security.acl.model import AclOperation, is_allowed

VIEWS_TOPIC: Final = "_rafka_views"
APPLICATION_PREFIX: Final = "_rafka_view-"
LINEAGE_HEADER: Final = "rafka.sql.lineage"
DETAILS_HEADER: Final = "rafka.sql.details"
REPLACEMENT_HEADER: Final = "rafka.sql.replacement"
ERASURE_HEADER: Final = "rafka.sql.erasure"
PARTITIONS_HEADER: Final = "rafka.sql.partitions"
NEXT_SUFFIX: Final = "/next"
UNFINISHED_SUFFIX: Final = "/unfinished"
RETIRED_PREFIX: Final = "retired/"
JSON_FORMAT, AVRO_FORMAT = "json", "avro"
ANY_FIELD: Final = "*"
_CONVERTED: Final = "_column_needs_rafka_0_5"
"""The end of the stored type of a column that has a conversion. It is stored, so it must not change."""
_FAILURE_OFFSETS: Final = 20
"""How far from the end the last failed record is looked for. Transaction markers take offsets too."""


@attrs.frozen
class ViewLineage:
    """The origin of a query's output, which each output record carries in a header."""

    topics: list[str]
    """The topics that the rows come from."""
    columns: dict[str, list[str]]
    """For each column, the case-folded names of the source fields that it may be computed from."""

    def header(self) -> tuple[str, bytes]:
        return LINEAGE_HEADER, json.dumps([self.topics, self.columns], separators=(",", ":")).encode()

    @classmethod
    def of(cls, headers: Headers) -> "ViewLineage | None":
        """Return what the headers of a record say, if a continuous query has written it."""
        stored = read_stored(dict(headers).get(LINEAGE_HEADER), tuple[list[str], dict[str, list[str]]])
        return None if stored is None else cls(*stored)

    def made_of(self, fields: Collection[str]) -> set[str]:
        """Return the columns that may show something of these fields."""
        wanted = {*fields, ANY_FIELD} if fields else set()
        return {name for name, origins in self.columns.items() if wanted.intersection(origins)}


@attrs.frozen
class ViewSource:
    """A source table of a continuous query."""

    topic: str
    columns: dict[str, str]
    """The SQL type of each column."""
    fields: dict[str, str]
    """The record field that each column is read from, for the columns that have one."""
    key_format: str = "text"
    is_latest: bool = False
    """Whether it has the latest record of each key, and not all records."""
    keep_ms: int = 0
    """The age at which a record leaves the table; 0 for never."""
    start_ms: int = 0
    """With `keep_ms`: earlier records had that age when the query was made."""
    conversions: dict[str, str] = attrs.Factory(dict)
    """The name of the conversion, for each text column that the query reads through one (`sql/conversions.py`)."""

    def as_json(self) -> dict[str, Any]:
        fields = attrs.asdict(self)
        fields["columns"] |= {column: name + _CONVERTED for column, name in fields.pop("conversions").items()}
        return fields

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> "ViewSource":
        types = fields["columns"]
        conversions = {
            column: kind.removesuffix(_CONVERTED)
            for column, kind in types.items()
            if kind.endswith(_CONVERTED)
        }
        return cls(
            **fields | {"columns": types | dict.fromkeys(conversions, "VARCHAR")}, conversions=conversions
        )


@attrs.frozen
class SourceSchemas:
    """What the records of a source declared about their fields when a continuous query was created."""

    fields: list[str]
    """The fields that the schemas or table headers had. Their types came from there too, except those in `declared`."""
    fingerprints: list[str]
    """A digest of each schema that was in use."""
    key: list[str]
    """The columns that the records' keys consist of, if any."""
    traits: TableTraits | None = None
    guesses: list[list[str]] = attrs.Factory(list)
    """The path of each field that has only been null, and was taken for text. "" stands for a list's elements."""
    declared: list[str] = attrs.Factory(list)
    """The fields whose types the user has chosen, which the next version of a view inherits."""
    inferred: list[str] = attrs.Factory(list)
    """The fields whose types were guessed from their values, and which widen for later ones."""


@attrs.frozen
class ViewDetails:
    """The parts of a definition that are stored in a header of its record."""

    query: str
    """The query as the user wrote it."""
    created_ms: int
    schemas: dict[str, SourceSchemas]
    """By the name of the source table."""
    key: list[str] = attrs.Factory(list)
    """The columns of the primary key, or none if the query has no primary key."""
    is_key_proven: bool = True
    """False if the user has declared a primary key that several rows might share."""
    can_retract: bool = False
    """Whether the query's rows can change or disappear."""
    traits: TableTraits | None = None
    """The traits of the result's columns, which other queries need when they read this view."""
    is_translated: bool = False
    """Whether the query has been through the translation (`sql/views/dialect`), as all have since 0.6.0."""
    relies_on_keys: bool = False
    """The planner's answer to `needs_source_keys`. It is recorded only if `is_translated`."""
    enum_orders: list[str] = attrs.Factory(list)
    """The label list of each enum by which the query sorts, as a trait. The query's result depends on their order."""
    is_stored: bool = True
    """False if the record lacks the header. Nothing is then known of the rows' key, so they get no table header."""

    @classmethod
    def missing(cls, query: str) -> "ViewDetails":
        """Return the details of a definition that has none."""
        return cls(query, 0, {}, is_stored=False)

    def needs_source_keys(self, running_query: str) -> bool:
        """Return whether the query that runs is right only as long as its tables keep their keys."""
        if self.is_translated:
            return self.relies_on_keys
        # Without a translation, the texts differ only if the planner has added the grouping by the primary key.
        return self.is_key_proven and running_query != self.query

    def header(self) -> tuple[str, bytes]:
        omitted_if_empty = (
            "traits",
            "guesses",
            "declared",
            "inferred",
            "is_translated",
            "relies_on_keys",
            "enum_orders",
        )
        fields = attrs.asdict(self, filter=lambda field, value: value or field.name not in omitted_if_empty)
        del fields["is_stored"]
        return DETAILS_HEADER, json.dumps(fields, default=sorted).encode()

    @classmethod
    def of(cls, headers: Headers) -> "ViewDetails | None":
        """Return the details in the headers of a definition's record, if it has valid ones."""
        return read_stored(dict(headers).get(DETAILS_HEADER), cls)


@attrs.frozen
class ViewErasure:
    """The mark of a version that was built because a person was erased. It is stored in a header."""

    until_ms: int
    """The time of the last erasure of the sources that the version includes."""
    problem: str = ""
    """Why the switch to this version has not erased all outdated rows from the query's topic."""

    def header(self) -> tuple[str, bytes]:
        return ERASURE_HEADER, json.dumps([self.until_ms, self.problem]).encode()

    @classmethod
    def of(cls, headers: Headers) -> "ViewErasure | None":
        """Return the mark in the headers of a definition's record, if it has a valid one."""
        stored = read_stored(dict(headers).get(ERASURE_HEADER), tuple[int, str])
        return None if stored is None else cls(*stored)


@attrs.frozen
class ViewDefinition:
    """The stored definition of a continuous query, which writes to the topic `name`."""

    name: str
    is_view: bool
    query: str
    """The query that runs. It may be a translation of the user's query, or wrap it to give the records their key."""
    application: str
    """The query's consumer group, which is also the prefix of its internal topics."""
    partitions: int
    sources: dict[str, ViewSource]
    columns: dict[str, str]
    lineage: ViewLineage
    topic_ids: dict[str, str] = attrs.Factory(dict)
    """The ids of the topics that the query's state was computed from, as they were when the query was created."""
    details: ViewDetails = attrs.Factory(lambda view: ViewDetails.missing(view.query), takes_self=True)
    format: str = JSON_FORMAT
    """The format of the result's keys and values."""
    key_scales: dict[str, int | None] = attrs.Factory(dict)
    """For each numeric key column whose type has changed, its first number of decimal places, or None for an integer.

    Keys keep that spelling, so that a row stays under its key.
    """
    has_sorted_state: bool = False
    """Whether the stores keep the rows of a `min`, a `max` or a top N in order."""
    is_staged: bool = False
    """Whether this is a new version that is being built, and so writes to `staged_topic`."""
    erasure: ViewErasure | None = None
    table_partitions: dict[str, int] = attrs.Factory(dict)
    """The partition counts of the `table_topics` when the query first read them. They are stored in a header."""

    @property
    def table_topics(self) -> list[str]:
        """The sources of which the query has the latest record of each key."""
        return sorted({source.topic for source in self.sources.values() if source.is_latest})

    @property
    def staged_topic(self) -> str:
        return f"{self.application}-staged"

    @property
    def output_topic(self) -> str:
        return self.staged_topic if self.is_staged else self.name

    @property
    def source_topics(self) -> list[str]:
        return sorted({source.topic for source in self.sources.values()})

    @property
    def written_query(self) -> str:
        """The query as the user wrote it."""
        return self.details.query

    @property
    def primary_key(self) -> list[str]:
        return self.details.key

    @property
    def failed_topic(self) -> str:
        return f"{self.name}-failed"

    def encode(self) -> bytes:
        """Return the value of the definition's record, which leaves out the details."""
        fields = attrs.asdict(self)
        del fields["details"], fields["is_staged"], fields["erasure"], fields["table_partitions"]
        fields["sources"] = {name: source.as_json() for name, source in self.sources.items()}
        for name, default in (("format", JSON_FORMAT), ("key_scales", {}), ("has_sorted_state", False)):
            if fields[name] == default:
                del fields[name]
        return json.dumps(fields).encode()

    @classmethod
    def decode(cls, data: bytes, headers: Headers = ()) -> "ViewDefinition | None":
        """Decode a definition. Return None if it is unreadable, or names another query's application as its own."""
        try:
            fields: dict[str, Any] = json.loads(data)
            fields["sources"] = {
                name: ViewSource.from_json(source) for name, source in fields["sources"].items()
            }
            fields["lineage"] = ViewLineage(**fields["lineage"])
            counts = json.loads(dict(headers).get(PARTITIONS_HEADER) or b"{}")
            fields["table_partitions"] = {
                topic: count for topic, count in counts.items() if type(count) is int
            }
            details = ViewDetails.of(headers) or ViewDetails.missing(fields["query"])
            view = cls(**fields, details=details, is_staged=False, erasure=ViewErasure.of(headers))
            is_own = re.fullmatch(
                f"{APPLICATION_PREFIX}{re.escape(view.name)}-[0-9a-f]{{8}}", view.application
            )
            texts = [view.query, *view.columns.values(), *view.topic_ids.values()]
            texts += [source.topic for source in view.sources.values()]
        except (ValueError, TypeError, LookupError, AttributeError, RecursionError):
            return None
        return view if is_own and all(isinstance(text, str) for text in texts) else None


class ReplacementPhase(StrEnum):
    """How far the replacement of a query has come."""

    BUILDING = "building"
    """Both versions run."""
    FINISHING = "finishing"
    """Only the new version runs, until it has read everything that the old one had."""
    SWITCHING = "switching"
    """Neither runs, while the new version's rows are copied to the query's topic."""


@attrs.frozen
class ViewReplacement:
    """A new version of a continuous query, which is being built beside the current one."""

    version: ViewDefinition
    replaces: str
    """The application of the current version."""
    phase: ReplacementPhase

    def header(self) -> tuple[str, bytes]:
        return REPLACEMENT_HEADER, json.dumps([self.replaces, self.phase]).encode()

    @classmethod
    def of(cls, version: ViewDefinition, headers: Headers) -> "ViewReplacement | None":
        """Return the replacement that a record of the catalog describes, if it has a valid header."""
        stored = read_stored(dict(headers).get(REPLACEMENT_HEADER), tuple[str, ReplacementPhase])
        return None if stored is None else cls(attrs.evolve(version, is_staged=True), *stored)


@attrs.frozen
class CatalogContents:
    """Everything that the catalog holds."""

    definitions: dict[str, ViewDefinition] = attrs.Factory(dict)
    """The current version of each query, in the order of their names."""
    replacements: dict[str, ViewReplacement] = attrs.Factory(dict)
    abandoned: list[ViewDefinition] = attrs.Factory(list)
    """The new versions of queries that have since been dropped or replaced by another."""
    retired: list[str] = attrs.Factory(list)
    """The names of the groups and topics that are to be deleted. Each also stands for the topics NAME-*."""
    unfinished: dict[str, ViewDefinition] = attrs.Factory(dict)
    """The queries whose creation or removal has begun. A removal stores the ids of the topics to delete."""

    def versions_to_run(self) -> list[ViewDefinition]:
        versions = []
        for name, current in self.definitions.items():
            replacement = self.replacements.get(name)
            if replacement is None or replacement.phase is ReplacementPhase.BUILDING:
                versions.append(current)
            if replacement and replacement.phase is not ReplacementPhase.SWITCHING:
                versions.append(replacement.version)
        return versions

    def readers(self, topic: str) -> list[ViewDefinition]:
        """Return the current and the new versions of the queries that read a topic."""
        new_versions = (replacement.version for replacement in self.replacements.values())
        return [view for view in (*self.definitions.values(), *new_versions) if topic in view.source_topics]


class ViewTooLarge(RafkaError):
    """A topic has more rows than its reader is willing to hold."""


@attrs.define
class LatestRecords:
    """The last committed record of each key of a topic. A second `refresh` reads only what is new."""

    topic: str
    bytes_max: int = 64 << 20
    rows: dict[tuple[int, bytes], RecordRow] = attrs.Factory(dict)
    """The latest record, by partition index and key."""
    _positions: dict[TopicPartition, int] = attrs.Factory(dict)
    _origin: object = None
    """The topic id and the leader epochs under which the rows were read. A new leader may have cut its log."""
    _size_bytes: int = 0

    def refresh(self, topology: Topology, codecs: Codecs) -> Steps[None]:
        """Read the new records. Raises BrokerError and ViewTooLarge. The brokers check the reader's rights each
        time.
        """
        (metadata,) = (yield from fetch_metadata([self.topic], topology)).topics
        check_exists(metadata.error_code, self.topic)
        leader_epochs = {
            partition.partition_index: partition.leader_epoch for partition in metadata.partitions
        }
        origin = metadata.topic_id, leader_epochs
        if origin != self._origin:
            self.rows, self._positions, self._origin, self._size_bytes = {}, {}, origin, 0
        partitions = [
            TopicPartition(self.topic, partition_metadata.partition_index)
            for partition_metadata in metadata.partitions
        ]
        starts = yield from _offsets(topology, partitions, EARLIEST)
        ends = yield from _offsets(topology, partitions, LATEST)
        for partition in sorted(partitions):
            offset = max(starts[partition], self._positions.get(partition, 0))
            reader = committed_reader(partition, range(offset, ends[partition]))
            if reader.is_done:  # only a fetch checks the right to read
                yield from fetch_batches(topology, partition, offset, 1, READ_COMMITTED)
            while not reader.is_done and self._size_bytes <= self.bytes_max:
                for batch in (yield from reader.fetch(topology)):
                    for row in reader.rows(batch, codecs):
                        self._take(partition.partition, row)
                self._positions[partition] = reader.offset
            if self._size_bytes > self.bytes_max:
                self._origin = None
                raise ViewTooLarge(
                    f"{self.topic} has over {self.bytes_max >> 20} MiB: query it with `rafka sql`"
                )

    def _take(self, partition: int, row: RecordRow) -> None:
        """Store a record as the latest of its key. A tombstone removes the key. Records without a key are ignored."""
        key, value = row[0], row[1]
        if key is not None:
            self._size_bytes -= _memory_bytes(self.rows.pop((partition, key), None))
            if value is not None:
                self.rows[partition, key] = row
                self._size_bytes += _memory_bytes(row)


def _memory_bytes(row: RecordRow | None) -> int:
    """Estimate the memory of a row in bytes: its key, its value and a fixed overhead."""
    return 0 if row is None else 300 + len(row[0] or b"") + len(row[1] or b"")


def _offsets(
    topology: Topology, partitions: list[TopicPartition], timestamp: int
) -> Steps[Mapping[TopicPartition, int]]:
    offsets, errors = yield from ask_leaders(topology, dict.fromkeys(partitions, timestamp), READ_COMMITTED)
    if errors:
        raise errors[0]
    return {partition: result.offset for partition, result in offsets.items()}


def stable_offsets(
    topology: Topology, partitions: Collection[TopicPartition]
) -> Steps[Mapping[TopicPartition, int]]:
    """Return the last stable offset of each partition. Raises BrokerError."""
    yield from fetch_metadata(sorted({partition.topic for partition in partitions}), topology)
    return (yield from _offsets(topology, list(partitions), LATEST))


def read_last_failure(topology: Topology, codecs: Codecs, view: ViewDefinition) -> Steps[str]:
    """Return the error of the last record in a query's topic of failed records, or "". Raises BrokerError."""
    (metadata,) = (yield from fetch_metadata([view.failed_topic], topology)).topics
    check_exists(metadata.error_code, view.failed_topic)
    partition = TopicPartition(view.failed_topic, 0)
    start = (yield from _offsets(topology, [partition], EARLIEST))[partition]
    end = (yield from _offsets(topology, [partition], LATEST))[partition]
    reader = committed_reader(partition, range(max(start, end - _FAILURE_OFFSETS), end))
    error = ""
    while not reader.is_done:
        for row in (yield from reader.fetch_rows(topology, codecs)):
            with suppress(ValueError, TypeError, LookupError):
                error = str(json.loads(row[1] or b"")["error"])
    return error


def read_definitions(topology: Topology, codecs: Codecs) -> Steps[list[ViewDefinition]]:
    """Return the continuous queries of all catalogs that the user may read, by name. Raises BrokerError."""
    # If there is none, the shared catalog tells whether the reason is a missing permission.
    catalogs = (yield from read_catalogs(topology, codecs)) or {
        "": (yield from read_catalog(topology, codecs))
    }
    by_name = {
        view.name: view for contents in reversed(catalogs.values()) for view in contents.definitions.values()
    }
    return [by_name[name] for name in sorted(by_name)]


def only_views(queries: Mapping[str, ViewDefinition]) -> dict[str, ViewDefinition]:
    """Return the materialized views among some continuous queries."""
    return {name: query for name, query in queries.items() if query.is_view}


def has_replaced_view(views: Collection[ViewDefinition], queries: Mapping[str, ViewDefinition]) -> bool:
    """Return whether one of the views has another version among the `queries`, which were read later."""
    return any(queries.get(view.name, view).application != view.application for view in views)


def read_catalogs(topology: Topology, codecs: Codecs) -> Steps[dict[str, CatalogContents]]:
    """Return the contents of the catalogs that the user may read, by team. Raises BrokerError."""
    request = metadata_request(None)
    request.include_topic_authorized_operations = True
    metadata = yield from call(request, MetadataResponse)
    readable = (
        topic.name or ""
        for topic in metadata.topics
        if is_allowed(AclOperation.READ, topic.topic_authorized_operations)
    )
    catalogs = {}
    for team, topic in team_topics(VIEWS_TOPIC, readable).items():
        catalogs[team] = yield from read_catalog(topology, codecs, topic)
    return catalogs


def read_catalog(topology: Topology, codecs: Codecs, topic: str = VIEWS_TOPIC) -> Steps[CatalogContents]:
    """Return the contents of a catalog, without the records that are invalid. Raises BrokerError."""
    contents = CatalogContents()
    (metadata,) = (yield from fetch_metadata([topic], topology)).topics
    if metadata.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        return contents
    records = LatestRecords(topic)
    yield from records.refresh(topology, codecs)
    rows = {key.decode(errors="replace"): row for (_, key), row in records.rows.items()}
    # In this order, a query's definition comes before its replacement.
    for key, (_, value, headers, _, _) in sorted(rows.items()):
        if re.fullmatch(rf"{RETIRED_PREFIX}{APPLICATION_PREFIX}.+-[0-9a-f]{{8}}(-staged)?", key):
            contents.retired.append(key.removeprefix(RETIRED_PREFIX))
        elif not (view := ViewDefinition.decode(value or b"", headers)):
            continue
        elif key == view.name:
            contents.definitions[key] = view
        elif key == view.name + UNFINISHED_SUFFIX:
            contents.unfinished[view.name] = view
        elif key == f"{view.name}{NEXT_SUFFIX}" and (replacement := ViewReplacement.of(view, headers)):
            current = contents.definitions.get(view.name)
            if current and current.application == replacement.replaces:
                contents.replacements[view.name] = replacement
            else:
                contents.abandoned.append(view)
    return contents
