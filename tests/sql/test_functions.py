"""Each function that DuckDB and a database have under one name gives the database's answer, or is refused."""

import re

import duckdb
import pytest

from rafka.common.formats.column_traits import MYSQL, POSTGRES
from rafka.core.errors import RafkaError
from rafka.sql.views.dialect.functions import is_uncompared
from tests.sql.captured_shop import mysql_shop, postgres_shop

pytestmark = pytest.mark.long


def calls(names, arguments):
    return [f"{name}({arguments})" for name in names.split()]


_ORDER = "OVER (ORDER BY quantity)"
_ROWS = "OVER (PARTITION BY quantity ORDER BY id)"
_SHARED = [
    *calls("abs ceil ceiling floor sign", "total"),
    *calls("acos asin atan cos sin tan exp degrees radians", "weight / 4"),
    *calls("cot ln log10 sqrt", "quantity"),
    *calls("atan2 pow power mod", "stock, quantity"),
    *calls("bit_length char_length character_length lower ltrim rtrim trim reverse", "code"),
    *calls("left right repeat substr substring", "code, 2"),
    *calls("lpad rpad", "code, 5, 'xy'"),
    *(
        "position('s' IN code)",
        "replace(code, 'o', '')",
        "concat(code, id)",
        "concat_ws('-', code, id)",
    ),
    *("round(total, 1)", "nullif(stock, 1)", "greatest(stock, 1)", "least(stock, 1)", "log(2, quantity)"),
    *(f"{call} {_ORDER}" for call in calls("cume_dist dense_rank percent_rank rank", "")),
    *(f"{call} {_ROWS}" for call in calls("count min max sum lag lead first_value last_value", "stock")),
    *(f"{call} {_ROWS}" for call in calls("avg stddev_pop stddev_samp var_pop var_samp", "weight")),
    *(f"{call} {_ROWS}" for call in ("nth_value(stock, 2)", "ntile(3)", "row_number()")),
]
COMPARED = {
    POSTGRES: [
        *_SHARED,
        *calls("asinh atanh cbrt cosh sinh tanh trunc", "weight / 4"),
        *calls("acosh factorial log", "quantity::int"),
        *calls("gcd lcm", "stock, quantity"),
        *calls("ascii length md5 upper", "code"),
        *calls("starts_with strpos regexp_split_to_array", "code, 's'"),
        *("chr(quantity::int + 220)", "split_part(code, 's', 2)", "translate(code, 'os', '0')", "format('x')"),
        *("regexp_replace(code, '[a-z](.)', '\\1')", "string_to_array(nullif(code, ''), 's')", "isfinite(due)"),
        *("date_part('dow', due)", "date_trunc('week', placed)", "timezone('Europe/Oslo', paid)", "to_json(ARRAY[total])"),
        *("age(placed, TIMESTAMP '2024-02-29 11:00')", "make_date(2026, 1, quantity)", "to_timestamp(stock)"),
        *("make_time(1, quantity, 2)::text", "make_timestamp(2026, 1, quantity, 1, 2, 3)"),
        *("array_append(ARRAY[id], quantity)", "array_prepend(quantity, ARRAY[id])", "array_cat(ARRAY[id], ARRAY[1])"),
        *("json_array_length(to_json(ARRAY[id, 1]))", "pi()"),
        *(f"{call} {_ROWS}" for call in calls("bit_and bit_or bit_xor array_agg", "stock")),
        *(f"{call} {_ROWS}" for call in calls("stddev variance", "weight")),
        *(f"{call} {_ROWS}" for call in (*calls("bool_and bool_or", "is_gift"), "string_agg(code, ',')")),
        *(
            f"round(({call} OVER ())::numeric, 9)"
            for call in calls(
                "corr covar_pop covar_samp regr_avgx regr_avgy regr_count regr_intercept regr_r2 regr_slope regr_sxx"
                " regr_sxy regr_syy",
                "weight, quantity",
            )
        ),
    ],
    MYSQL: [
        *_SHARED,
        *calls("day dayname dayofmonth dayofyear last_day month monthname quarter weekofyear year", "due"),
        *calls("hour minute second", "placed"),
        *("if(stock > 1, 1, 2)", "instr(code, 's')", "log2(quantity)", "upper(code)", "round(pi(), 6)"),
    ],
}  # fmt: skip
_CHECKED_ELSEWHERE = {
    "any_value", "unnest", "generate_series", "regexp_split_to_table", "like_escape", "now", "transaction_timestamp",
    "current_date", "random", "uuid", "gen_random_uuid", "uuidv4", "uuidv7", "xor", "show", "json_object",
    "length", "stddev", "variance", "regexp_replace", "dayofweek", "week", "weekday",
}  # fmt: skip
"""Those without one right value for a row, keywords, and those that `test_databases.py` compares."""
_NAMES = {POSTGRES: "SELECT proname::text FROM pg_proc", MYSQL: "SELECT lower(name) FROM mysql.help_topic"}


@pytest.mark.parametrize(("database", "open_shop"), [(POSTGRES, postgres_shop), (MYSQL, mysql_shop)])
def test_a_function_of_the_same_name_gives_the_same_answer_or_is_refused(database, open_shop):
    query = f"SELECT id, {', '.join(COMPARED[database])} FROM orders ORDER BY id"
    with open_shop() as shop:
        shop.cursor.execute(_NAMES[database])
        names = {name.split()[0] for (name,) in shop.cursor.fetchall()}
        found = shop.one_time_rows(query)
        shop.cursor.execute(query)
        expected, types = shop.cursor.fetchall(), [column[1] for column in shop.cursor.description]
        differing = {
            call: (ours, theirs)
            for row, right in zip(found, expected, strict=True)
            for call, ours, theirs, kind in zip(["id", *COMPARED[database]], row, right, types, strict=True)
            if shop.comparable(ours, kind) != shop.comparable(theirs, kind)
        }
        with pytest.raises(RafkaError, match=r"write `duckdb\.` before the name"):
            shop.one_time_rows("SELECT bit_count(stock) FROM orders")
        assert shop.one_time_rows("SELECT duckdb.bit_count(quantity) FROM orders WHERE quantity = 7")[0] == [
            3
        ]
    with duckdb.connect() as own:
        shared = names & {
            name for (name,) in own.sql("SELECT function_name FROM duckdb_functions()").fetchall()
        }
    accepted = {name for name in shared if name.isidentifier() and not is_uncompared(name, [database])}
    assert (differing, accepted - set(re.findall(r"(\w+)\(", query)) - _CHECKED_ELSEWHERE) == ({}, set())
