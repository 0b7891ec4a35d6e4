"""Derives the primary key of a continuous query, and rewrites the query so that its records have that key.

A "unique key" of a relation is a tuple of column names whose values no two rows share. A relation may have several.
They begin at a `latest()` table or a GROUP BY, and this module follows them through joins and select lists. In

    SELECT o.id AS order_id, c.name FROM latest(orders) o JOIN latest(customers) c ON o.customer = c.id

both tables have the key `id`. The join compares the whole key of `customers`, so an order has at most one partner, and
`o.id` stays unique. The select list renames that key to `order_id`.
"""

from collections.abc import Mapping, Sequence

from duckdb.sqltypes import DuckDBPyType

from rafka.sql.carriers import FLOATING, INTEGERS, Columns
from rafka.sql.columns import quoted
from rafka.sql.views.nodes import BinaryComparison, ColumnRef, Expression, JoinRef, Star
from rafka.sql.views.relations import UniqueKeys, ViewRelation, listed, lower_names
from rafka.sql.views.syntax import calls_of, column_of, conjuncts

_ROW_MULTIPLYING_FUNCTIONS = ("unnest", "unlist", "regexp_split_to_table", "generate_subscripts")
OTHERS = "__others"
"""The column in which `grouped_by_key` packs the columns that are not part of the key."""
KEYED_ROWS = "__rows"
"""The alias of the table that `grouped_by_key` groups."""
_HEADER_TYPES = {
    "boolean": "boolean",
    "date": "date",
    "time": "time(6)",
    "timestamp": "timestamp(6)",
    "timestamp with time zone": "timestamptz(6)",
    **dict.fromkeys(("varchar", "uuid", "enum"), "string"),
    **dict.fromkeys(FLOATING, "float64"),
    **dict.fromkeys(INTEGERS - {"ubigint", "hugeint", "uhugeint"}, "int64"),
}


def header_type(kind: DuckDBPyType) -> str:
    """Return the name of a column's type in a table header, or "" if the header has no such type."""
    if kind.id == "decimal":
        return str(kind).lower().replace(" ", "")
    return "json" if str(kind) == "JSON" else _HEADER_TYPES.get(kind.id, "")


def can_be_key(kind: DuckDBPyType) -> bool:
    """Return whether a sink can read a value of this type from a record's key."""
    return kind.id in INTEGERS or header_type(kind) not in ("", "json")


def compare_without_loss(first: DuckDBPyType, second: DuckDBPyType) -> bool:
    """Return whether two types are compared without a cast that could make different values equal."""
    return str(first) == str(second) or (first.id in INTEGERS and second.id in INTEGERS)


def renamed_keys(keys: UniqueKeys, new_names: Mapping[str, str]) -> UniqueKeys:
    """Return the keys whose columns all have a new name, under those names."""
    kept_keys = [key for key in keys if set(key) <= new_names.keys()]
    return tuple(tuple(new_names[name] for name in key) for key in kept_keys)


def selected_keys(items: list[Expression], source: ViewRelation, alias: str, result: Columns) -> UniqueKeys:
    """Return the keys of `source` that a select list keeps, under their names in the list's `result`."""
    if calls_of(items, _ROW_MULTIPLYING_FUNCTIONS):
        return ()
    copied_columns: list[str | None] = []  # None stands for a computed column
    for item in items:
        if not isinstance(item, Star):
            copied_columns.append(column_of(item, source.columns, alias))
        elif _copies_columns(item, alias):
            excluded = {name.lower() for name in (*item.excluded, *source.hidden)}
            copied_columns += [name for name in source.columns if name.lower() not in excluded]
        else:
            return ()
    if len(copied_columns) != len(result):
        return ()
    new_names: dict[str, str] = {}
    for source_name, result_name in zip(copied_columns, result, strict=True):
        if source_name:
            new_names.setdefault(source_name, result_name)
    return renamed_keys(source.keys, new_names)


def _copies_columns(star: Star, alias: str) -> bool:
    """Return whether a star yields the unchanged columns of the table `alias`, apart from those after EXCLUDE."""
    if star.is_columns or star.replacements or star.pattern:
        return False
    return star.table_name.lower() in ("", alias.lower())


def joined_keys(left: ViewRelation, right: ViewRelation, join: JoinRef) -> UniqueKeys:
    """Return the keys of a join. A side keeps its keys if each of its rows has at most one partner."""
    if join.kind in ("SEMI", "ANTI"):
        return left.keys
    if join.kind not in ("INNER", "LEFT") or join.matching != "REGULAR":
        return ()
    compared_left, compared_right = _equated_columns(left.columns, right.columns, join)
    if any(set(key) <= compared_right for key in right.keys):
        return left.keys
    if join.kind == "LEFT":  # the right side's key would be NULL in rows without a partner
        return ()
    # After the join, a name that both sides have means the left column.
    left_names = lower_names(left.columns)
    right_keys = tuple(key for key in right.keys if left_names.isdisjoint(map(str.lower, key)))
    if any(set(key) <= compared_left for key in left.keys):
        return right_keys
    return tuple(left_key + right_key for left_key in left.keys for right_key in right_keys)


def _equated_columns(left: Columns, right: Columns, join: JoinRef) -> tuple[set[str], set[str]]:
    """Return the left and the right columns that a join requires to be equal to a column of the other side."""
    pairs: list[tuple[Expression, Expression]] = []
    for name in join.using:
        column = ColumnRef(names=[name])
        pairs.append((column, column))
    for condition in conjuncts(join.condition):
        if isinstance(condition, BinaryComparison) and condition.operator == "=":
            pairs += [(condition.left, condition.right), (condition.right, condition.left)]
    left_names = set()
    right_names = set()
    for first, second in pairs:
        left_name = column_of(first, left)
        right_name = column_of(second, right)
        if left_name and right_name and compare_without_loss(left[left_name], right[right_name]):
            left_names.add(left_name)
            right_names.add(right_name)
    return left_names, right_names


def grouped_by_key(query: str, columns: Columns, key: Sequence[str]) -> str:
    """Return a query that has the same rows as `query`, and ends with a GROUP BY of the key.

    The grouping brings the changes of one key together, so that an update is written as one record. Of several rows
    with one key, the least is kept. `proven_keys.py` has a cheaper plan for a key that rows should not share.
    """
    others = [name for name in columns if name not in key]
    fields = ", ".join(f"c{index} := {quoted(name)}" for index, name in enumerate(others))
    packed_others = f", struct_pack({fields}) AS {OTHERS}" if others else ""
    cells = []
    for name in columns:
        if name in key:
            cells.append(quoted(name))
        else:
            cells.append(f"(min({OTHERS})).c{others.index(name)} AS {quoted(name)}")
    rows = f"SELECT {listed(key)}{packed_others} FROM (\n{query}\n) AS __query({listed(columns)})"
    return f"SELECT {', '.join(cells)} FROM ({rows}) AS {KEYED_ROWS} GROUP BY {listed(key)}"
