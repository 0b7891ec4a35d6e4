"""Derives the new version of a continuous query when the columns of its sources change.

A query's state holds values as texts of the old types, so the new version normally starts from the sources' first
records, and replaces the old one as CREATE OR REPLACE does. Only a query without state just gets the new types.
"""

import re
import time
from collections.abc import Mapping
from functools import lru_cache

import attrs
import duckdb

from rafka.client.views import JSON_FORMAT, CatalogContents, ReplacementPhase, ViewDefinition, ViewLineage
from rafka.core.errors import RafkaError
from rafka.sql.carriers import INTEGERS
from rafka.sql.declared import SchemaChanged, scale_of
from rafka.sql.statement import SqlStatement
from rafka.sql.views.catalog import CatalogRecord, ViewCatalog
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.sql.views.syntax import has_class, names_in

_QUERIES_CACHED = 256


def follow_columns(catalog: ViewCatalog, view: ViewDefinition, change: SchemaChanged) -> None:
    """Store a version of a query with the new column types. Raises RafkaError, naming the column, if there is none."""
    contents = catalog.contents()
    replacement = contents.replacements.get(view.name)
    latest = replacement.version if replacement else contents.definitions.get(view.name)
    if latest is None or (latest.application, latest.sources) != (view.application, view.sources):
        if replacement and replacement.phase is ReplacementPhase.BUILDING:
            raise change  # the current version stays failed until its replacement is ready
        return  # another runner was first
    version = _following(catalog, view, change, contents.definitions)
    if version.application == view.application:
        catalog.write(CatalogRecord.of(version))
    else:
        is_current_running = replacement is not None and replacement.phase is ReplacementPhase.BUILDING
        catalog.replace(version, stops_current=not is_current_running)


def _following(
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
    assert version.details is not None
    if not (view.is_staged or version.details.can_retract or _has_state(version)):
        return attrs.evolve(version, application=view.application, topic_ids=view.topic_ids)
    if not (view.is_view or version.details.can_retract):
        obstacle = "the query would write its results twice"
    elif not view.is_staged and (topics := catalog.incomplete_sources(view)):
        obstacle = f"{topics[0]} may have lost records that the query has counted"
    elif not has_same_keys(view, version):
        obstacle = "the rows would get other keys"
    else:
        return version
    raise RafkaError(f"{change}. It is not rebuilt automatically, because {obstacle}")


def retyped(
    view: ViewDefinition, change: SchemaChanged, definitions: Mapping[str, ViewDefinition]
) -> ViewDefinition:
    """Return a new version of a query, planned with the new column types of one source. Raises RafkaError."""
    now_ms = time.time_ns() // 1_000_000
    sources = {}
    for table, source in view.sources.items():
        new_types = change.new_types if source.topic == change.topic else {}
        sources[table] = attrs.evolve(
            source,
            columns={name: new_types.get(name, kind) for name, kind in source.columns.items()},
            start_ms=max(source.start_ms, now_ms - source.keep_ms) if source.keep_ms else 0,
        )
    version = definition_of(
        view.name,
        view.written_query,
        sources,
        view.partitions,
        {name: other for name, other in definitions.items() if other.is_view},
        is_view=view.is_view,
        primary_key=view.primary_key,
        schemas=view.details.schemas if view.details else None,
        derives_key=view.details is None,  # otherwise `primary_key` has the key, if there is one
    )
    if view.details and version.details:  # the schemas that the old version has checked must be checked again
        version = attrs.evolve(
            version, details=attrs.evolve(version.details, created_ms=view.details.created_ms)
        )
    return succeeding(view, attrs.evolve(version, format=view.format))


def _has_state(view: ViewDefinition) -> bool:
    topology = ViewPlanner(view.query, view.sources, view.partitions, None, details=view.details).topology(
        view
    )
    return len(topology.plan(view.application).stores) > 1  # every query has the store of its last step


def succeeding(current: ViewDefinition, version: ViewDefinition) -> ViewDefinition:
    """Return a new version that spells the numbers in its keys as the current one does, whatever their types."""
    if current.primary_key != version.primary_key:
        return version
    scales = {}
    for name in version.primary_key:
        old_type, new_type = current.columns[name], version.columns[name]
        if _can_spell_alike(old_type, new_type, version.format):
            scale = current.key_scales.get(name, _key_scale(old_type))
            if scale != _key_scale(new_type):
                scales[name] = scale
    return attrs.evolve(version, key_scales=scales)


def has_same_keys(current: ViewDefinition, version: ViewDefinition) -> bool:
    """Return whether a row has the same key in two versions of a query. `version` comes from `succeeding`."""

    def is_alike(name: str) -> bool:
        old_type, new_type = current.columns[name], version.columns[name]
        return old_type == new_type or _can_spell_alike(old_type, new_type, version.format)

    return current.primary_key == version.primary_key and all(map(is_alike, current.primary_key))


def _can_spell_alike(old_type: str, new_type: str, view_format: str) -> bool:
    """Return whether a key can spell numbers of both types alike. In Avro, only a decimal is text."""
    return all(
        re.fullmatch(r"DECIMAL\([\d, ]+\)", kind) or (view_format == JSON_FORMAT and kind.lower() in INTEGERS)
        for kind in (old_type, new_type)
    )


def _key_scale(kind: str) -> int | None:
    return None if kind.lower() in INTEGERS else scale_of(kind)


@lru_cache(_QUERIES_CACHED)
def _mentions(query: str) -> tuple[set[str], bool]:
    """Return the names in a query, in lower case, and whether it has a star."""
    with duckdb.connect(config={"threads": 1}) as database:
        root = SqlStatement(database, query).root
    return names_in(root), has_class(root, "STAR")


def changed_view_columns(
    view: ViewDefinition, definitions: Mapping[str, ViewDefinition]
) -> SchemaChanged | None:
    """Return how a view that a query reads has changed the types of the columns that the query uses, if any has."""
    for source in view.sources.values():
        upstream = definitions.get(source.topic)
        if upstream is None or not upstream.is_view:
            continue
        new_types = {
            name: new_type
            for name, field in source.fields.items()
            if (new_type := upstream.columns.get(field, source.columns[name])) != source.columns[name]
        }
        if new_types:
            names, has_star = _mentions(view.written_query)
            if used := [name for name in new_types if has_star or name.lower() in names]:
                change = f"now has the type {new_types[used[0]]} instead of {source.columns[used[0]]}"
                return SchemaChanged(source.topic, used[0], change, new_types)
    return None


def check_readers(catalog: ViewCatalog, contents: CatalogContents, version: ViewDefinition) -> None:
    """Raise RafkaError if a query that reads a view could not go on with the view's new version."""
    current, definitions = contents.definitions[version.name], contents.definitions | {version.name: version}
    keeps_key = bool(version.primary_key) and set(version.primary_key) <= set(current.primary_key)
    for reader in contents.readers(version.name):
        refusal = f"{reader.name} reads {version.name}, and must be replaced or dropped first"
        names, _ = _mentions(reader.written_query)
        if lost := [
            name for name in current.columns if name not in version.columns and name.lower() in names
        ]:
            raise RafkaError(f"{refusal}: the new version has no column {lost[0]}")
        # Such a reader's stored query groups by a key that it may have taken from the view.
        relies_on_key = (
            reader.query != reader.written_query and reader.details and reader.details.is_key_proven
        )
        if relies_on_key and current.primary_key and not keeps_key:
            raise RafkaError(f"{refusal}: the new version lacks the key ({', '.join(current.primary_key)})")
        if change := changed_view_columns(reader, definitions):
            try:
                _following(catalog, reader, change, definitions)
            except RafkaError as error:
                raise RafkaError(f"{refusal}: {error}") from None


def with_current_lineage(view: ViewDefinition, definitions: Mapping[str, ViewDefinition]) -> ViewDefinition:
    """Return a query whose lineage includes that of the present versions of the views above it.

    The console's masks follow the lineage, and a replaced view may have new sources.
    """
    topics = set(view.lineage.topics)
    upstream: dict[str, ViewLineage] = {}
    while more := [
        name for name in topics - upstream.keys() if name in definitions and definitions[name].is_view
    ]:
        upstream |= {name: definitions[name].lineage for name in more}
        topics.update(*(upstream[name].topics for name in more))
    columns = {}
    for name in map(str.casefold, view.columns):
        origins, size = {name, *view.lineage.columns.get(name, ())}, 0
        while size < (size := len(origins)):
            origins.update(
                *[lineage.columns.get(origin, ()) for lineage in upstream.values() for origin in origins]
            )
        if origins != {name}:
            columns[name] = sorted(origins - {name})
    return attrs.evolve(view, lineage=ViewLineage(sorted(topics), columns)) if upstream else view
