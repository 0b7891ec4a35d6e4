"""Derives the new version of a continuous query when the columns of its sources change.

A continuous query is either a view (`is_view`), whose compacted topic holds a table, or a query that writes to an
ordinary topic. Each version runs as a streams `application`, which owns the offsets and the state. The query is
planned again with the new types, which has one of three outcomes:

- It is updated in place, and keeps its application, if it has no state and never changes or deletes a result row.
- Otherwise it is rebuilt, because its state and its rows hold values as texts of the old types. A new application
  starts from the sources' first records, and replaces the old one as CREATE OR REPLACE does. Until that switch, the
  new version is "staged": it writes to a temporary topic. If the types change for a staged version, it starts over.
- The change is refused if the query is invalid with the new types, or if a rebuild would duplicate its results, miss
  records that the sources have deleted, or change its keys.

For example, if `orders.total` grows from DECIMAL(38,2) to DECIMAL(38,4):

    SELECT id, total FROM orders                      has no state, and continues from its offsets with the new type
    SELECT total, count(*) FROM orders GROUP BY ALL   is computed again by a new application

The second view has `total` as its key. Its new version still writes the key ["9.50"] and not ["9.5000"], so that each
new record replaces the old record of its row.
"""

import re
import time
from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

import attrs
import duckdb

from rafka.client.views import (
    JSON_FORMAT,
    CatalogContents,
    ReplacementPhase,
    SourceSchemas,
    ViewDefinition,
    ViewSource,
    only_views,
)
from rafka.core.errors import RafkaError
from rafka.sql.carriers import INTEGERS
from rafka.sql.declared import NewLabel, SchemaChanged, scale_of
from rafka.sql.session import TableChoices
from rafka.sql.statement import SqlStatement
from rafka.sql.views.catalog import CatalogRecord, ViewCatalog
from rafka.sql.views.duckdb_tree import query_from_json
from rafka.sql.views.nodes import Star, contains
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.sql.views.syntax import names_in

_QUERIES_CACHED = 256


class _ColumnUse(NamedTuple):
    """The columns that a query may read."""

    names: set[str]
    """The names that the query mentions, in lower case."""
    has_star: bool


def follow_columns(catalog: ViewCatalog, view: ViewDefinition, change: SchemaChanged) -> None:
    """Store a version of a query with the new column types. Raises RafkaError, naming the column, if there is none."""
    contents = catalog.contents()
    replacement = contents.replacements.get(view.name)
    is_replacement_building = replacement is not None and replacement.phase is ReplacementPhase.BUILDING
    newest = replacement.version if replacement else contents.definitions.get(view.name)
    is_newest = (
        newest is not None and newest.application == view.application and newest.sources == view.sources
    )
    if not is_newest:
        if is_replacement_building:
            raise change  # the current version stays failed until its replacement is ready
        return  # another runner was first
    version = _version_after_change(catalog, view, change, contents.definitions)
    if version.application == view.application:
        catalog.write(CatalogRecord.of(version))
    else:
        # If the change has stopped only a version that is being built, the current version keeps running.
        catalog.replace(version, stops_current=not is_replacement_building)


def declare_columns(catalog: ViewCatalog, name: str, choices: TableChoices) -> None:
    """Give fields of a query's sources the types that the user has chosen. Raises RafkaError.

    If those are the types that they have, the query keeps its state. It then skips the records that do not fit.
    """
    contents = catalog.contents()
    if name not in contents.definitions:
        raise RafkaError(f"there is no continuous query {name}: SHOW VIEWS lists them")
    replacement = contents.replacements.get(name)
    view = version = replacement.version if replacement else contents.definitions[name]
    for topic in view.source_topics:
        chosen = choices.types_in(topic, view.source_topics)
        if chosen and topic not in only_views(contents.definitions):
            version = _with_declared(catalog, version, topic, chosen, contents.definitions)
    if version is view:
        raise RafkaError(
            "ALTER VIEW needs --column TOPIC.FIELD=TYPE, for a topic of the query that is no view"
        )
    if version.application != view.application:
        check_readers(catalog, contents, version)
        catalog.replace(version, stops_current=replacement is None)
    elif replacement:
        catalog.write(CatalogRecord.of_replacement(attrs.evolve(replacement, version=version)))
    else:
        catalog.write(CatalogRecord.of(version))


def _with_declared(
    catalog: ViewCatalog,
    view: ViewDefinition,
    topic: str,
    chosen: Mapping[str, str],
    definitions: Mapping[str, ViewDefinition],
) -> ViewDefinition:
    """Return the version of a query in which some fields of one topic have the `chosen` types."""
    schemas = dict(view.details.schemas)
    new_types = {}
    for table, source in view.sources.items():
        if source.topic != topic:
            continue
        columns = {field: column for column, field in source.fields.items()}
        for field, kind in chosen.items():
            if field not in columns:
                raise RafkaError(
                    f"{view.name} knows no field {field} of {topic}: write --column TOPIC.FIELD=TYPE"
                )
            if _type_name(kind) != _type_name(source.columns[columns[field]]):
                new_types[columns[field]] = _type_name(kind)
        if known := schemas.get(table):
            schemas[table] = attrs.evolve(
                known,
                guesses=[path for path in known.guesses if path[0] not in chosen],
                inferred=[field for field in known.inferred if field not in chosen],
                declared=sorted({*known.declared, *chosen}),
            )
    view = attrs.evolve(view, details=attrs.evolve(view.details, schemas=schemas))
    if not new_types:
        return view
    change = SchemaChanged(topic, min(new_types), "would get another type", new_types)
    return _version_after_change(catalog, view, change, definitions)


def _type_name(kind: str) -> str:
    try:
        return str(duckdb.sqltype(kind))
    except duckdb.Error:
        raise RafkaError(f"{kind} is no SQL type") from None


def _version_after_change(
    catalog: ViewCatalog,
    view: ViewDefinition,
    change: SchemaChanged,
    definitions: Mapping[str, ViewDefinition],
) -> ViewDefinition:
    """Return the version that follows a change. It keeps the application if it needs no new state."""
    try:
        version = retyped(view, change, definitions)
    except RafkaError as error:
        raise RafkaError(f"{change.change}, and the query is not valid with that type: {error}") from None
    changes_earlier_rows = version.details.can_retract
    # An update in place is stored as the query's current version, which a staged version must not become yet.
    needs_rebuild = view.is_staged or changes_earlier_rows or _has_state(version)
    if not needs_rebuild:
        return attrs.evolve(version, application=view.application, topic_ids=view.topic_ids)
    if obstacle := _rebuild_obstacle(catalog, view, version):
        raise RafkaError(f"{change}. It is not rebuilt automatically, because {obstacle}")
    return version


def _rebuild_obstacle(catalog: ViewCatalog, view: ViewDefinition, version: ViewDefinition) -> str | None:
    """Return why computing a query again as `version` would harm its result, or None if that is safe."""
    # A switch can replace the rows of a table, but cannot take back records that were appended as events.
    only_appends = not view.is_view and not version.details.can_retract
    if only_appends:
        return "the query would write its results twice"
    # A staged version is already a rebuild, so it was decided earlier to count only the records that remain.
    if not view.is_staged and (topics := catalog.incomplete_sources(view)):
        return f"{topics[0]} may have lost records that the query has counted"
    if not has_same_keys(view, version):
        return "the rows would get other keys"
    return None


def _has_state(view: ViewDefinition) -> bool:
    return not ViewPlanner(view.query, view.sources, None, details=view.details).is_divisible


def retyped(
    view: ViewDefinition, change: SchemaChanged, definitions: Mapping[str, ViewDefinition]
) -> ViewDefinition:
    """Return a new version of a query, planned with the new column types of one source. Raises RafkaError."""
    now_ms = time.time_ns() // 1_000_000
    sources = {table: _retyped_source(source, change, now_ms) for table, source in view.sources.items()}
    views = {name: other for name, other in definitions.items() if other.is_view}
    version = definition_of(
        view.name,
        view.written_query,
        sources,
        view.partitions,
        views,
        is_view=view.is_view,
        primary_key=view.primary_key,
        schemas=_schemas_after(view, change),
        derives_key=not view.details.is_stored,  # otherwise `primary_key` has the key, if there is one
        is_translated=view.details.is_translated,
    )
    version = attrs.evolve(version, format=view.format)
    if view.details.is_stored:
        # Only records from `created_ms` on are checked for changed columns (`SchemaWatch`). With a new creation
        # time, the new version would skip that check for all existing records.
        details = attrs.evolve(version.details, created_ms=view.details.created_ms)
        version = attrs.evolve(version, details=details)
    return with_stable_keys(view, version)


def _schemas_after(view: ViewDefinition, change: SchemaChanged) -> dict[str, SourceSchemas]:
    schemas = dict(view.details.schemas)
    if isinstance(change, NewLabel) and change.traits:
        for table, known in schemas.items():
            if view.sources[table].topic == change.topic and known.traits:
                traits = attrs.evolve(
                    known.traits, fields={**known.traits.fields, change.field: change.traits}
                )
                schemas[table] = attrs.evolve(known, traits=traits)
    return schemas


def _retyped_source(source: ViewSource, change: SchemaChanged, now_ms: int) -> ViewSource:
    columns = source.columns
    if source.topic == change.topic:
        columns = {name: change.new_types.get(name, kind) for name, kind in columns.items()}
    start_ms = 0
    if source.keep_ms:  # the new version skips the records that have expired by now
        start_ms = max(source.start_ms, now_ms - source.keep_ms)
    conversions = {name: kind for name, kind in source.conversions.items() if columns[name] == "VARCHAR"}
    return attrs.evolve(source, columns=columns, start_ms=start_ms, conversions=conversions)


# ---- the keys of a new version -------------------------------------------------------------------------


def with_stable_keys(current: ViewDefinition, version: ViewDefinition) -> ViewDefinition:
    """Return a new version that writes the numbers in its keys with as many decimal places as the current one."""
    if current.primary_key != version.primary_key:
        return version
    key_scales = {}
    for name in version.primary_key:
        if _can_keep_scale(current, version, name):
            current_scale = current.key_scales.get(name, _key_scale(current.columns[name]))
            if current_scale != _key_scale(version.columns[name]):
                key_scales[name] = current_scale
    return attrs.evolve(version, key_scales=key_scales)


def has_same_keys(current: ViewDefinition, version: ViewDefinition) -> bool:
    """Return whether a row has the same key in two versions of a query. `version` comes from `with_stable_keys`."""
    if current.primary_key != version.primary_key:
        return False
    retyped_columns = [name for name in current.primary_key if current.columns[name] != version.columns[name]]
    return all(_can_keep_scale(current, version, name) for name in retyped_columns)


def _can_keep_scale(current: ViewDefinition, version: ViewDefinition, column: str) -> bool:
    """Return whether both versions write a key column as a number in text. In Avro, only a decimal is text."""
    for kind in (current.columns[column], version.columns[column]):
        is_decimal = re.fullmatch(r"DECIMAL\([\d, ]+\)", kind)
        is_json_integer = version.format == JSON_FORMAT and kind.lower() in INTEGERS
        if not (is_decimal or is_json_integer):
            return False
    return True


def _key_scale(kind: str) -> int | None:
    return None if kind.lower() in INTEGERS else scale_of(kind)


# ---- queries that read a changed view ------------------------------------------------------------------


def changed_view_columns(
    reader: ViewDefinition, definitions: Mapping[str, ViewDefinition]
) -> SchemaChanged | None:
    """Return the change, if a query uses a column of a view whose type is no longer the one it was planned with."""
    for source in reader.sources.values():
        upstream = definitions.get(source.topic)
        if upstream is None or not upstream.is_view:
            continue
        new_types = {}
        for name, field in source.fields.items():
            if field in upstream.columns and upstream.columns[field] != source.columns[name]:
                new_types[name] = upstream.columns[field]
        for name, new_type in new_types.items():
            used = _column_use(reader.written_query)
            if used.has_star or name.lower() in used.names:
                change = f"now has the type {new_type} instead of {source.columns[name]}"
                return SchemaChanged(source.topic, name, change, new_types)
    return None


def outdated_readers(contents: CatalogContents, version: ViewDefinition) -> set[str]:
    """Return the applications that would read the rows of a view's new version with the wrong types."""
    readers = contents.readers(version.name)
    return {reader.application for reader in readers if changed_view_columns(reader, {version.name: version})}


def runnable_versions(contents: CatalogContents) -> list[ViewDefinition]:
    """Return the versions to run, without those that must not see the rows that a switch is about to write."""
    paused: set[str] = set()
    for replacement in contents.replacements.values():
        if replacement.phase is ReplacementPhase.SWITCHING:
            paused |= outdated_readers(contents, replacement.version)
    return [version for version in contents.versions_to_run() if version.application not in paused]


def check_readers(catalog: ViewCatalog, contents: CatalogContents, version: ViewDefinition) -> None:
    """Raise RafkaError if a query that reads a view could not go on with the view's new version."""
    current = contents.definitions[version.name]
    new_definitions = contents.definitions | {version.name: version}
    dropped_columns = [name for name in current.columns if name not in version.columns]
    old_key_stays_unique = bool(version.primary_key) and set(version.primary_key) <= set(current.primary_key)
    for reader in contents.readers(version.name):
        refusal = f"{reader.name} reads {version.name}, and must be replaced or dropped first"
        used_names = _column_use(reader.written_query).names
        for name in dropped_columns:
            if name.lower() in used_names:
                raise RafkaError(f"{refusal}: the new version has no column {name}")
        if (
            current.primary_key
            and not old_key_stays_unique
            and reader.details.needs_source_keys(reader.query)
        ):
            raise RafkaError(f"{refusal}: the new version lacks the key ({', '.join(current.primary_key)})")
        if change := changed_view_columns(reader, new_definitions):
            try:
                _version_after_change(catalog, reader, change, new_definitions)
            except RafkaError as error:
                raise RafkaError(f"{refusal}: {error}") from None


@lru_cache(_QUERIES_CACHED)
def _column_use(query: str) -> _ColumnUse:
    with duckdb.connect(config={"threads": 1}) as database:
        root = query_from_json(SqlStatement(database, query).root)
    return _ColumnUse(names_in(root), contains(root, Star))
