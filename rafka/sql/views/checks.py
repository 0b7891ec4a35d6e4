"""Refuses the SQL that no continuous query may use, before the query is planned.

For example, `FROM orders WHERE random() < 0.5` is refused, because the retraction of a row must pass the same filters
as its addition did. A construct that is unsupported only in some plans is refused by the module that plans it.
"""

from collections.abc import Collection
from typing import NoReturn

from rafka.sql.statement import WATERMARK
from rafka.sql.views.clocks import supported_clocks
from rafka.sql.views.duckdb_tree import duckdb_type_of
from rafka.sql.views.nodes import (
    ColumnRef,
    FunctionCall,
    JoinRef,
    LimitClause,
    OrderClause,
    QueryModifier,
    QueryNode,
    Select,
    SetOperation,
    Subquery,
    SyntaxNode,
    TableFunction,
    TableRef,
    ValuesList,
    WindowCall,
    contains,
    find_all,
)
from rafka.sql.views.syntax import refuse

_TIME_DEPENDENT = frozenset({
    "now", "today", "ago", "current_date", "current_time", "current_timestamp", "localtime", "localtimestamp",
    "current_localtime", "current_localtimestamp", "get_current_time", "get_current_timestamp",
    "transaction_timestamp", "txid_current", "pg_conf_load_time", "pg_postmaster_start_time",
})  # fmt: skip
"""Functions whose value depends on the time of the call."""
_INSPECTING = frozenset({
    "current_setting", "getvariable", "getenv", "json_serialize_plan", "get_block_size", "pg_get_viewdef",
    "pg_get_constraintdef",
})  # fmt: skip
"""Functions that reveal something about the process that runs the query, such as a proxy in DuckDB's settings."""
_ORDERED = frozenset({"first", "last", "list", "array_agg", "string_agg", "group_concat", "listagg"})
"""Aggregates whose result depends on the order of the rows."""
_UNSUPPORTED = {
    "POSITIONAL_REFERENCE": ("a column by its position (#1)", "name it"),
    "VALUE_PARAMETER": ("a parameter", "write its value"),
    "RECURSIVE_CTE_NODE": ("WITH RECURSIVE", ""),
    "PIVOT": ("PIVOT or UNPIVOT", "use aggregates with FILTER"),
    "SHOW_REF": ("DESCRIBE or SUMMARIZE", ""),
}
"""The description and the advice for some constructs, by DuckDB's name for them."""


def check_supported(root: QueryNode, volatile: Collection[str], columns: Collection[str]) -> None:
    """Raise RafkaError if a query uses a construct that cannot run continuously.

    `volatile` names DuckDB's volatile functions. `columns` names the columns of all tables, in lower case.
    """
    allowed_clocks = supported_clocks(root, columns)
    for node in find_all(root, SyntaxNode):
        if isinstance(node, QueryNode):
            _check_modifiers(node.modifiers)
        _check_construct(node)
        if node in allowed_clocks:
            continue
        if isinstance(node, FunctionCall | WindowCall):
            _check_call(node, volatile)
        elif isinstance(node, ColumnRef):
            _check_keyword(node.dotted_name, columns)


def _check_modifiers(modifiers: list[QueryModifier]) -> None:
    has_order = any(isinstance(modifier, OrderClause) for modifier in modifiers)
    has_limit = any(isinstance(modifier, LimitClause) for modifier in modifiers)
    if has_limit and not has_order:
        refuse("LIMIT without ORDER BY", "say with ORDER BY which rows to keep")


def _check_construct(node: SyntaxNode) -> None:
    if refusal := _UNSUPPORTED.get(duckdb_type_of(node)):
        refuse(*refusal)
    match node:
        case JoinRef(condition=expression) | TableFunction(call=expression) if contains(expression, Subquery):
            refuse("a subquery in ON or in a table function", "put it into WHERE, or into a subquery in FROM")
        case TableRef() | Select() if node.sample:
            refuse("a sample")
        case Select() if len(node.group_sets) > 1:
            refuse("GROUPING SETS, ROLLUP or CUBE", "use UNION ALL")
        case ValuesList() if contains(node, Subquery):
            refuse("a subquery in VALUES", "write a SELECT for each row, and UNION ALL between them")
        case SetOperation(operator="UNION BY NAME"):
            refuse(node.operator, "list the columns in the same order in each query")
        case _:
            pass


def _check_call(call: FunctionCall | WindowCall, volatile: Collection[str]) -> None:
    name = call.name
    if name in _INSPECTING:
        refuse(f"{name}()", "it may read only its tables")
    if name == WATERMARK:
        refuse("watermark() in this place", "write GROUP BY … HAVING window_end <= watermark(time_column)")
    if name in _TIME_DEPENDENT:
        _refuse_clock(name)
    is_age_until_today = name == "age" and len(call.written_arguments) == 1
    if name in volatile or is_age_until_today:
        refuse(f"{name}()", "its value would change without a record")
    if name in _ORDERED and isinstance(call, FunctionCall) and not call.orders:
        refuse(f"{name}() without ORDER BY", f"write {name}(… ORDER BY _partition, _offset)")


def _check_keyword(name: str, columns: Collection[str]) -> None:
    """Refuse a keyword such as `current_date`, unless a column has that name."""
    if name in _TIME_DEPENDENT and name not in columns:
        _refuse_clock(name)


def _refuse_clock(name: str) -> NoReturn:
    refuse(
        f"{name}() in this place",
        "compare with the clock in WHERE or HAVING, at most once in an OR, as in _time > now() - INTERVAL 1 DAY",
    )
