"""Compiles a continuous query into a stream topology.

The query is cut wherever rows must be brought together by key: at a join, a GROUP BY, a window, a DISTINCT or a
UNION ALL. Each piece becomes a step (see `steps.py`), in which DuckDB runs that part of the SQL.

The planner walks DuckDB's syntax tree, and returns a "relation" for each part: a flow of rows, with a row-by-row
query that is yet to be applied to them. A relation "can retract" if a row that it has added may later be removed.
KEY is the hidden column by which rows are partitioned.

This module plans the two ends of a query: its source tables and its output. `selects.py` plans what lies between.
"""

import secrets
import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import attrs
import duckdb
from duckdb.sqltypes import DuckDBPyType

from rafka.client.views import (
    ANY_FIELD,
    APPLICATION_PREFIX,
    SourceSchemas,
    ViewDefinition,
    ViewDetails,
    ViewLineage,
    ViewSource,
)
from rafka.core.errors import RafkaError
from rafka.sql.carriers import Columns
from rafka.sql.columns import quoted
from rafka.sql.declared import SchemaWatch
from rafka.sql.records import SchemaReaders
from rafka.sql.results import as_json, distinct_names
from rafka.sql.statement import WATERMARK_MACRO, SqlStatement, nodes_of, query_text
from rafka.sql.views import reading, steps, writing
from rafka.sql.views.encoding import row_encoder
from rafka.sql.views.growth import Growth, KeptState
from rafka.sql.views.joins import alias_of
from rafka.sql.views.keys import can_be_key, grouped_by_key
from rafka.sql.views.relations import (
    KEY,
    ROWS,
    PlanBuilder,
    ViewRelation,
    bound_columns,
    stored_relation,
)
from rafka.sql.views.selects import QueryPlanner
from rafka.sql.views.syntax import (
    check,
    has_class,
    inlined,
    lineage_of,
    may_be_collated,
    names_in,
    refuse,
)
from rafka.sql.views.thresholds import ClockPlanner, supported_clocks
from rafka.streams.dsl.flow import checked_name, read
from rafka.streams.dsl.streams import Stream
from rafka.streams.dsl.topology import StreamTopology
from rafka.streams.errors import TopologyError

NAME_CHARS_MAX = 150
_METADATA_COLUMNS = ("_partition", "_offset", "_time", "_key", "_headers")
"""The columns that INSERT leaves out of values."""


class ViewPlanner:
    """The plan of one query. Creating it raises RafkaError if the query is invalid or unsupported.

    `sources` describes each table of the query, by its name in lower case. `details` has what is known of those tables'
    keys and schemas. `record_bytes` is the size of the largest record that the query's topics take.
    """

    def __init__(
        self,
        query: str,
        sources: Mapping[str, ViewSource],
        partitions: int,
        schemas: SchemaReaders | None,
        *,
        details: ViewDetails | None = None,
        record_bytes: int = steps.RECORD_BYTES,
    ) -> None:
        self._evaluator = steps.BatchEvaluator(record_bytes)
        self._query_text, self._details = query, details
        self._sources, self._schemas, self._partitions = sources, schemas, partitions
        database = self._evaluator.database
        database.execute(WATERMARK_MACRO)
        statement = SqlStatement(database, query)
        volatile = database.sql("SELECT function_name FROM duckdb_functions() WHERE stability = 'VOLATILE'")
        self._text = statement.text
        self._column_names = {name.lower() for source in sources.values() for name in source.columns}
        clocks = list(supported_clocks(statement.root, self._column_names))
        check(
            statement.root, {name for (name,) in volatile.fetchall()} - {"error"}, self._column_names, clocks
        )
        self._root, self._aggregates = inlined(statement.root, {}), statement.aggregates
        try:
            self._tables = {name: self._table(name, source) for name, source in sources.items()}
            self._names = distinct_names(database.sql(query_text(database, self._root)).columns)
        except duckdb.Error as error:
            raise RafkaError(
                f"{error}\nA field that no record has yet needs --column TOPIC.FIELD=TYPE"
            ) from None
        self._plan, self._result = self._planned(may_sort_state=True)
        self.columns = {name: str(kind) for name, kind in self._result.columns.items()}
        """The result's columns, with their SQL types."""

    def _planned(self, *, may_sort_state: bool) -> tuple[PlanBuilder, ViewRelation]:
        plan = PlanBuilder(self._evaluator, self._partitions, self._aggregates, may_sort_state=may_sort_state)
        clocks = ClockPlanner(plan, self._column_names, self._details.created_ms if self._details else 0)
        try:
            return plan, QueryPlanner(plan, clocks, partial(self._read, plan)).query(self._root, self._names)
        except duckdb.Error as error:
            refuse("this form of query", str(error).partition("\n")[0])

    def _plan_of(self, view: ViewDefinition) -> tuple[PlanBuilder, ViewRelation]:
        """Return the plan whose stores have the form that a view was created with."""
        if self.has_sorted_state and not view.has_sorted_state:
            return self._planned(may_sort_state=False)
        return self._plan, self._result

    @property
    def has_sorted_state(self) -> bool:
        """Whether the best plan keeps rows in order for `min`, `max` or a top N."""
        return self._plan.has_sorted_state

    def kept_state(self, view: ViewDefinition) -> list[KeptState]:
        """Return what a view stores, and how each part grows."""
        plan, result = self._plan_of(view)
        if not (view.is_view or result.can_retract):
            return plan.ledger.states
        return [
            *plan.ledger.states,
            KeptState("result", "the rows in its topic", plan.ledger.growth_of(result.flow)),
        ]

    @property
    def can_retract(self) -> bool:
        """Whether result rows can change or disappear."""
        return self._result.can_retract

    def derived_keys(self, *, is_view: bool) -> list[tuple[str, ...]]:
        """Return the unique keys of the result that can serve as its primary key."""
        if may_be_collated(self._root.get("select_list", [])) and not self._result.is_unique:
            return []  # `keyed_query` would make it a subquery, which may not have a collation
        shown = self._shown(is_view=is_view)
        usable = [
            key for key in self._result.keys if all(name in shown and can_be_key(shown[name]) for name in key)
        ]
        return sorted(usable, key=lambda key: not key)  # the empty key of a single row comes last

    def declared_key(self, names: Sequence[str], *, is_view: bool) -> tuple[str, ...]:
        """Return the result's columns that a PRIMARY KEY clause names. Raises RafkaError."""
        shown = self._shown(is_view=is_view)
        columns = {column.lower(): column for column in shown}
        for name in names:
            if name.lower() not in columns:
                raise RafkaError(f"the PRIMARY KEY names {name}, but the columns are {', '.join(shown)}")
            if not can_be_key(kind := shown[columns[name.lower()]]):
                refuse(f"a PRIMARY KEY with {name}, which has the type {kind}", "cast the column to VARCHAR")
        return tuple(dict.fromkeys(columns[name.lower()] for name in names))

    def keyed_query(self, key: tuple[str, ...]) -> str | None:
        """Return the query rewritten so that its records have `key`, or None if they have that key already."""
        if self._result.is_unique and key in self._result.keys:
            return None
        return grouped_by_key(self._text, self._result.columns, key)

    def _shown(self, *, is_view: bool) -> dict[str, DuckDBPyType]:
        """Return the columns that the records' values have."""
        result = self._result
        shown = {
            name: kind for name, kind in result.columns.items() if is_view or name not in _METADATA_COLUMNS
        }
        if result.can_retract and "_key" in result.columns:
            shown["_key"] = result.columns["_key"]
        return shown

    def lineage(self, views: Mapping[str, ViewLineage]) -> ViewLineage:
        return lineage_of(self._root, self.columns, list(self._sources.values()), views)

    def topology(self, view: ViewDefinition) -> StreamTopology:
        """Return the topology that keeps the view's topic up to date."""
        plan, result = self._plan_of(view)
        shown = self._shown(is_view=view.is_view)
        # Choose how the output records get their keys. `writing.write` explains the four modes.
        key, rows = "NULL", result.query
        if not view.is_view and "_key" in result.columns and not result.can_retract:
            keys, key = "given", "_key::VARCHAR"
        elif result.is_unique:
            keys, key, rows = "unique", KEY, f"FROM {ROWS}"
        elif result.can_retract:
            keys = "content"
        else:
            keys = "serial" if view.is_view else "given"
        if not shown:
            refuse("a query without a column for the value")
        cells = ", ".join(as_json(quoted(name), kind.id) for name, kind in shown.items())
        evaluate = plan.row_evaluation(f"SELECT {key}, {cells} FROM ({rows})", result.stored)
        encoder = row_encoder(view, shown, self._schemas, can_retract=result.can_retract)
        build = partial(writing.write, evaluate, encoder, keys, self._evaluator.row_bytes_max)
        ends = [plan.step(build, result.flow, store="copies").written(view.output_topic, "bytes", "bytes")]
        failure_lineage = ViewLineage(
            view.lineage.topics, {"error": [ANY_FIELD], "input": [ANY_FIELD]}
        ).header()
        failures = (Stream[Any, Any](port).set_headers(dict([failure_lineage])) for port in plan.failures)
        ends += [failure.flow.written(view.failed_topic, "text", "bytes") for failure in failures]
        return StreamTopology(tuple(ends))

    def _table(self, name: str, source: ViewSource) -> Columns:
        """Declare a table with the columns that the query may read, and return them."""
        tables = [node for node in nodes_of(self._root) if node.get("type") == "BASE_TABLE"]
        wanted, database = names_in(self._root), self._evaluator.database
        aliases = {alias_of(node).lower() for node in tables}
        needs_all = (
            has_class(self._root, "STAR")
            or any(node["column_name_alias"] for node in tables)
            or any(".".join(node.get("column_names", ())).lower() in aliases for node in nodes_of(self._root))
        )
        kept = [column for column in source.columns if needs_all or column.lower() in wanted]
        if not kept:
            kept = list(source.columns)[:1]  # a table needs a column, even for count(*)
        declared = ", ".join(
            f"NULL::{database.sqltype(source.columns[column])} AS {quoted(column)}" for column in kept
        )
        database.execute(f"CREATE VIEW {quoted(name)} AS SELECT {declared}")
        return bound_columns(database, f"FROM {quoted(name)}")

    def _watch(self, table: str) -> SchemaWatch | None:
        if self._details is None or table not in self._details.schemas:
            return None
        # The query that runs may be a rewritten one, which names every column of the result.
        mentioned = names_in(SqlStatement(self._evaluator.database, self._details.query).root)
        source, known = self._sources[table], self._details.schemas[table]
        named = [field for name, field in source.fields.items() if name.lower() in mentioned]
        if not (source.is_latest and self._details.is_key_proven and self._details.query != self._query_text):
            known = attrs.evolve(known, key=[])  # the result's key does not rely on this table's
        return SchemaWatch(source, self._tables[table], known, self._details.created_ms, named)

    def _read(self, plan: PlanBuilder, name: str) -> ViewRelation:
        """Plan the reading of a source table."""
        source, columns = self._sources[name], self._tables[name]
        # A store is needed to retract rows: the previous one of a key, or those that have become too old.
        store = "latest" if source.is_latest else "recent" if source.keep_ms else ""
        build = partial(
            reading.read, source, columns, self._schemas, self._watch(name), self._evaluator.check_size
        )
        flow = plan.step(build, read("stream", source.topic, "bytes", "bytes", None, None), store=store)
        if store:
            plan.ledger.set_growth(flow, Growth.KEYS if source.is_latest else Growth.RECENT)
            content = "one row for each key" if source.is_latest else "the records within --keep"
            plan.ledger.record(name, content, like=flow)
        known = self._details.schemas.get(name) if self._details else None
        key = tuple(known.key) if known else ()
        has_key = source.is_latest and bool(key) and set(key) <= columns.keys()
        return stored_relation(flow, columns, can_retract=bool(store), keys=(key,) if has_key else ())


def definition_of(  # noqa: PLR0913 – the last four are options
    name: str,
    query: str,
    sources: dict[str, ViewSource],
    partitions: int,
    views: Mapping[str, ViewDefinition],
    *,
    is_view: bool,
    primary_key: Sequence[str] = (),
    schemas: Mapping[str, SourceSchemas] | None = None,
    derives_key: bool = True,
) -> ViewDefinition:
    """Return the definition of a continuous query, after checking that it can be planned. Raises RafkaError.

    `views` are the existing views, which the query may read. `primary_key` is the key that the user has declared.
    `schemas` says what is known of the source tables. Without `derives_key`, rows whose key is neither declared nor
    that of a GROUP BY get hashes as their keys.
    """
    details = ViewDetails(query, time.time_ns() // 1_000_000, dict(schemas or {}))
    planner = ViewPlanner(query, sources, partitions, None, details=details)
    lineage = planner.lineage({existing.name: existing.lineage for existing in views.values()})
    if name in lineage.topics:
        raise RafkaError(f"{name} would be written from its own records")
    if len(name) > NAME_CHARS_MAX:
        raise RafkaError(f"the name of a continuous query may have {NAME_CHARS_MAX} characters")
    application = f"{APPLICATION_PREFIX}{name}-{secrets.token_hex(4)}"
    derived_keys = planner.derived_keys(is_view=is_view)
    key = planner.declared_key(primary_key, is_view=is_view) or next(iter(derived_keys), ())
    if key and not (primary_key or derives_key) and planner.keyed_query(key):
        key = ()
    is_key_proven = not key or any(set(derived) <= set(key) for derived in derived_keys)
    if key and (keyed_query := planner.keyed_query(key)):
        query, planner = keyed_query, ViewPlanner(keyed_query, sources, partitions, None)
    details = attrs.evolve(
        details, key=list(key), is_key_proven=is_key_proven, can_retract=planner.can_retract
    )
    view = ViewDefinition(
        name, is_view, query, application, partitions, sources, planner.columns, lineage, details=details
    )
    view = attrs.evolve(view, has_sorted_state=planner.has_sorted_state)
    try:
        checked_name(name, "The name")
        planner.topology(view)
    except TopologyError as error:
        raise RafkaError(str(error)) from None
    return view
