"""Derives a view's lineage: the fields of the source topics from which each of its columns may be computed.

The console uses the lineage to mask the columns that show a masked field. The derivation goes by names alone, and when
in doubt includes too much. It builds a graph from each name to its "origins", the names that its value is computed
from. For example, in

    SELECT upper(town) AS place FROM (SELECT city AS town FROM customers)

`place` has the origin `town`, which has the origin `city`. The lineage of `place` lists both.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

import attrs
from duckdb import sqltype
from duckdb.sqltypes import DuckDBPyType

from rafka.client.views import ANY_FIELD, ViewDefinition, ViewLineage, ViewSource
from rafka.sql.carriers import parts_of
from rafka.sql.views.nodes import (
    ColumnRef,
    Constant,
    Expression,
    FunctionCall,
    QueryNode,
    Select,
    SetOperation,
    SingleTable,
    Star,
    SyntaxNode,
    SyntaxTree,
    TableFunction,
    contains,
    find_all,
)
from rafka.sql.views.relations import alias_of
from rafka.sql.views.syntax import names_in, output_name

_WHOLE = ".*"
"""A suffix for a name in the graph, which stands for everything nested in that column or field."""
_Origins = defaultdict[str, set[str]]
"""The direct origins of each name."""


def lineage_of(
    root: QueryNode,
    result_columns: Collection[str],
    sources: Collection[ViewSource],
    views: Mapping[str, ViewLineage],
) -> ViewLineage:
    """Return the lineage of a query. `views` has the lineages of the existing views, which the query may read."""
    upstream = [views[source.topic] for source in sources if source.topic in views]
    origins = _origins_in_views(upstream)
    for source in sources:
        _add_source(origins, source)
    for table in _tables_used_as_values(root):
        origins[table.casefold()].add(ANY_FIELD)
    all_names_read = _names_read([find_all(root, ColumnRef), find_all(root, Constant)])
    if contains(root, Star):
        all_names_read.update(origins)
    for select in find_all(root, Select):
        _add_select_list(origins, select.items)

    are_names_reliable = not any(map(_can_rename_columns, find_all(root, SyntaxNode)))
    columns = {}
    for name in map(str.casefold, result_columns):
        if are_names_reliable and name in origins:
            reached = _transitive_origins([name], origins)
        else:
            reached = _transitive_origins(all_names_read, origins)
        fields = sorted(origin for origin in reached - {name} if not origin.endswith(_WHOLE))
        if fields:
            columns[name] = fields

    topics = {source.topic for source in sources}
    for lineage in upstream:
        topics.update(lineage.topics)
    return ViewLineage(sorted(topics), columns)


def with_current_lineage(view: ViewDefinition, definitions: Mapping[str, ViewDefinition]) -> ViewDefinition:
    """Return a query whose lineage includes that of the present versions of the views that it reads.

    Such a view may have been replaced, with new sources, since the query was created.
    """
    views = {name: other.lineage for name, other in definitions.items() if other.is_view}
    topics_read = {name: lineage.topics for name, lineage in views.items()}
    topics = _transitive_origins(view.lineage.topics, topics_read)
    upstream = [views[topic] for topic in topics if topic in views]
    if not upstream:
        return view
    origins = _origins_in_views(upstream)
    columns = {}
    for name in map(str.casefold, view.columns):
        stored_origins = view.lineage.columns.get(name, ())
        fields = _transitive_origins([name, *stored_origins], origins) - {name}
        if fields:
            columns[name] = sorted(fields)
    return attrs.evolve(view, lineage=ViewLineage(sorted(topics), columns))


def _transitive_origins(names: Iterable[str], origins: Mapping[str, Collection[str]]) -> set[str]:
    """Return some names together with their origins, the origins of those, and so on."""
    reached = set()
    pending = list(names)
    while pending:
        name = pending.pop()
        if name not in reached:
            reached.add(name)
            pending.extend(origins.get(name, ()))
    return reached


def _origins_in_views(lineages: list[ViewLineage]) -> _Origins:
    origins: _Origins = defaultdict(set)
    for lineage in lineages:
        for name, fields in lineage.columns.items():
            origins[name].update(fields)
    return origins


def _add_source(origins: _Origins, source: ViewSource) -> None:
    for column, column_type in source.columns.items():
        field = source.fields.get(column, column)
        origins[column.casefold()].add(field.casefold())
        _add_nested_fields(origins, column.casefold(), sqltype(column_type))


def _add_nested_fields(origins: _Origins, name: str, kind: DuckDBPyType) -> None:
    """Record that the whole value of a column or field is made of all fields that are nested in it."""
    if kind.id == "map" or str(kind) == "JSON":
        origins[name + _WHOLE].add(ANY_FIELD)
    for part, part_type in parts_of(kind):
        field = part.casefold() if kind.id == "struct" else name
        origins[name + _WHOLE].update([field, field + _WHOLE])
        _add_nested_fields(origins, field, part_type)


def _add_select_list(origins: _Origins, items: list[Expression]) -> None:
    for item in items:
        name = output_name(item).casefold()
        if not name:
            continue
        names_read = _names_read(item)
        if not item.alias:
            names_read.discard(name + _WHOLE)  # the nested fields keep their names, by which masks find them
        origins[name].update(names_read)


def _names_read(tree: SyntaxTree) -> set[str]:
    """Return the names by which expressions may reach a field, also those in paths such as '$.card'."""
    names = {name.casefold() for name in names_in(tree)}
    for column in find_all(tree, ColumnRef):
        names.add(column.names[-1].casefold() + _WHOLE)
    for constant in find_all(tree, Constant):
        if constant.kind == "STRING":
            text = constant.text.casefold()
            names.add(text)
            names.update(re.findall(r"[\w-]+", text))
    if "_value" in names or "_headers" in names or contains(tree, Star):
        names.add(ANY_FIELD)
    return names


def _tables_used_as_values(root: QueryNode) -> list[str]:
    """Return the aliases of the tables whose whole rows a query uses, as in `to_json(orders)`."""
    referenced = {column.dotted_name for column in find_all(root, ColumnRef)}
    aliases = [alias_of(table) for table in find_all(root, SingleTable)]
    return [alias for alias in aliases if alias.lower() in referenced]


def _can_rename_columns(node: SyntaxNode) -> bool:
    """Return whether a construct names columns by position or in bulk, so that any column may come from any field."""
    match node:
        case SetOperation() | TableFunction() | FunctionCall(name="unnest"):
            return True
        case SingleTable():
            return bool(node.column_aliases)
        case Star():
            return bool(node.replacements or node.renamings or node.is_columns)
        case _:
            return False
