"""PostgreSQL and MySQL are the judges: a view over captured tables gives their answer, or is refused."""

import re

import pytest

from rafka.common.formats.column_traits import MYSQL, POSTGRES
from rafka.core.errors import RafkaError
from rafka.sql.views.dialect.differences import Difference
from tests.sql.captured_shop import PostgresShop, assert_same_answer, mysql_shop, postgres_shop
from tests.sql.shop_queries import QueryGenerator

LONG = pytest.mark.long


@pytest.fixture(scope="module")
def postgres():
    with postgres_shop() as shop:
        yield shop


@pytest.fixture(scope="module")
def mysql():
    with mysql_shop() as shop:
        yield shop


def cases(*, quick=(), long=()):
    return [*quick, *(pytest.param(*case, marks=LONG) for case in long)]


def whole(query):
    """Complete an expression, or the clauses after FROM, to a query."""
    if query.startswith(("SELECT", "WITH")):
        return query
    if query.startswith(("WHERE", "ORDER BY")):
        return f"SELECT id FROM orders {query}" + ", id LIMIT 30" * ("ORDER BY" in query)
    return f"SELECT id, {query} AS x FROM orders"


@pytest.mark.parametrize(
    ("database", "seed"),
    cases(
        quick=[(POSTGRES, seed) for seed in range(3)],
        long=[*((POSTGRES, seed) for seed in range(3, 300)), *((MYSQL, seed) for seed in range(80))],
    ),
)
def test_a_generated_query_gives_the_answer_of_the_database_or_is_refused(request, database, seed):
    shop = request.getfixturevalue(database)
    query = QueryGenerator(seed, database).query()
    try:
        shop.define(query)
    except RafkaError as error:
        assert "could give another answer" in str(error), query
    else:
        assert_same_answer(shop, query)


def per_customer(aggregate):
    return f"SELECT customer, {aggregate} AS x FROM orders GROUP BY customer"


REPAIRED = "repaired"
_CENTS = "round(total / 1.2, 2)", REPAIRED
_PER_PAIR = "SELECT id - id % 2 AS pair, {} AS x FROM orders GROUP BY 1"
_AVERAGE = _PER_PAIR.format("round(avg(total), 2)"), REPAIRED
_ESCAPED = r"WHERE concat(code, '_', id) LIKE '%o\_%'", REPAIRED
_WITH_ARRAYS = "SELECT id FROM (SELECT id, CASE WHEN is_gift THEN ARRAY[1, 2] END AS ids FROM orders) t WHERE"
EXAMPLES = {
    Difference.DECIMAL_DIVISION: {POSTGRES: _CENTS, MYSQL: _CENTS},
    Difference.DECIMAL_AVERAGE: {POSTGRES: _AVERAGE, MYSQL: _AVERAGE},
    Difference.FLOAT_FUNCTION: {POSTGRES: ("round(power(total, 1) * 1.5, 2)", "round(total * 1.5, 2)")},
    Difference.DECIMAL_PERCENTILE: {
        POSTGRES: (
            per_customer("percentile_cont(0.5) WITHIN GROUP (ORDER BY total)"),
            REPAIRED,
        )
    },
    Difference.INTEGER_DIVISION: {POSTGRES: ("stock / 6", "stock // 6")},
    Difference.FEWER_PLACES: dict.fromkeys((POSTGRES, MYSQL), ("greatest(total, 1000.005)", REPAIRED)),
    Difference.LONG_PRODUCT: {
        POSTGRES: ("round((total / 4) * (total / 2), 2)", "round(round(total / 4, 8) * (total / 2), 2)")
    },
    Difference.UNCOMPARED: {MYSQL: ("ascii(note)", None)},
    Difference.DEVIATION: {MYSQL: (per_customer("variance(quantity)"), per_customer("var_pop(quantity)"))},
    Difference.FIRST_MATCH: {
        MYSQL: ("regexp_replace(code, '[a-z]', '')", "duckdb.regexp_replace(code, '[a-z]', '', 'g')")
    },
    Difference.ZERO_DIVISOR: {MYSQL: ("WHERE 1 / weight > 1", REPAIRED)},
    Difference.BARE_DECIMAL: {
        POSTGRES: ("rate::numeric", REPAIRED),
        MYSQL: ("CAST(total AS decimal)", REPAIRED),
    },
    Difference.ROUNDED_FLOAT: dict.fromkeys((POSTGRES, MYSQL), ("round(weight)", REPAIRED)),
    Difference.FLOAT32: {POSTGRES: ("ratio::float8", "ratio::REAL::DOUBLE")},
    Difference.FLOAT_CAST: {POSTGRES: ("total::float + 10000000", REPAIRED)},
    Difference.NULLS_DESCENDING: {POSTGRES: ("ORDER BY total DESC", REPAIRED)},
    Difference.NULLS_ASCENDING: {MYSQL: ("ORDER BY total", REPAIRED)},
    Difference.NULL_ARGUMENT: {MYSQL: ("greatest(stock, 1)", REPAIRED)},
    Difference.NULL_ARRAY: {
        POSTGRES: (f"{_WITH_ARRAYS} id <> ALL (ids)", f"{_WITH_ARRAYS} ids IS NOT NULL AND id <> ALL (ids)")
    },
    Difference.ROW_COMPARISON: {
        POSTGRES: ("WHERE (customer, stock) > (10, 0)", "WHERE customer > 10 OR customer = 10 AND stock > 0")
    },
    Difference.ENUM_ORDER: dict.fromkeys((POSTGRES, MYSQL), ("ORDER BY status", REPAIRED)),
    Difference.COLLATION: {
        POSTGRES: ("WHERE note < 'c'", REPAIRED),
        MYSQL: ("WHERE note < 'c'", "WHERE note COLLATE en < 'c'"),
    },
    Difference.LETTER_CASE: {
        POSTGRES: ("WHERE email = 'ann@x.org'", REPAIRED),
        MYSQL: ("WHERE note = 'emile'", "WHERE strip_accents(lower(note)) = 'emile'"),
    },
    Difference.TRAILING_SPACES: {MYSQL: ("WHERE label = 'Oslo'", REPAIRED)},
    Difference.PADDING: {
        POSTGRES: (
            "WHERE tier <> 'silver' AND tier LIKE '%d %'",
            "WHERE tier <> 'silver' AND rpad(tier, 8, ' ') LIKE '%d %'",
        )
    },
    Difference.OPAQUE: {POSTGRES: ("WHERE address < '10.0.0.0'", None)},
    Difference.UUID_LITERAL: {
        POSTGRES: (
            f"WHERE token = '{'A' * 8}{'0' * 24}'",
            "WHERE token = 'aaaaaaaa-0000-0000-0000-000000000000'",
        )
    },
    Difference.SPELLING: {POSTGRES: ("weight::text", "printf('%g', weight)")},
    Difference.BOOLEAN_TEXT: {POSTGRES: ("concat(id, is_gift)", "concat(id, left(is_gift::text, 1))")},
    Difference.FORMAT: {POSTGRES: ("format('%s-%s', id, code)", "concat(id, '-', code)")},
    Difference.EMPTY_SPLIT: {
        POSTGRES: ("(string_to_array(code, 's'))[1]", "(string_to_array(nullif(code, ''), 's'))[1]")
    },
    Difference.TEXT_LENGTH: {POSTGRES: ("note::varchar(3)", "left(note, 3)")},
    Difference.SHARP_S: {MYSQL: ("upper(note)", REPAIRED)},
    Difference.ASCII_CASE: {POSTGRES: ("lower(code)", REPAIRED)},
    Difference.LIKE_ESCAPE: {POSTGRES: _ESCAPED, MYSQL: _ESCAPED},
    Difference.SIMILAR_TO: {POSTGRES: ("WHERE code SIMILAR TO 'O%'", "WHERE regexp_full_match(code, 'O.*')")},
    Difference.NEGATIVE_START: {POSTGRES: ("substr(code, -2)", "substr(code, greatest(-2, 1))")},
    Difference.SECONDS: {
        POSTGRES: (
            "extract(second FROM placed)",
            REPAIRED,
        )
    },
    Difference.INTERVAL_FRACTION: {POSTGRES: ("SELECT avg(prep) AS x FROM orders", REPAIRED)},
    Difference.TIME_ZONE: {POSTGRES: ("WHERE paid < '2026-01-31 20:00'", REPAIRED)},
    Difference.BYTE_LENGTH: {MYSQL: ("length(code)", "strlen(code)")},
    Difference.LOGARITHM: {MYSQL: ("log(quantity)", "ln(quantity)")},
    Difference.WEEK: {MYSQL: ("dayofweek(due)", "isodow(due) % 7 + 1")},
    Difference.OPERATOR: {MYSQL: ("quantity ^ 2", "xor(quantity, 2)")},
}
"""For each difference and database, a query that differs in DuckDB, and REPAIRED or the remedy of its refusal."""
_QUICK = [
    (Difference.INTEGER_DIVISION, POSTGRES),
    (Difference.DECIMAL_DIVISION, POSTGRES),
    (Difference.DECIMAL_AVERAGE, POSTGRES),
]


def test_each_known_difference_has_an_example():
    assert EXAMPLES.keys() == set(Difference)


@pytest.mark.parametrize(
    ("difference", "database"),
    cases(
        quick=_QUICK,
        long=[(row, name) for row in EXAMPLES for name in EXAMPLES[row] if (row, name) not in _QUICK],
    ),
    ids=lambda value: getattr(value, "name", value),
)
def test_a_known_difference_is_repaired_or_refused_with_a_remedy(request, difference, database):
    shop = request.getfixturevalue(database)
    query, remedy = EXAMPLES[difference][database]
    if difference is not Difference.LONG_PRODUCT:  # only the repair of a quotient causes that one
        assert shop.mismatch(whole(query), shop.one_time_rows(whole(query), is_translated=False))
    if remedy == REPAIRED:
        assert_same_answer(shop, whole(query))
        return
    for run in (shop.define, shop.one_time_rows):
        with pytest.raises(RafkaError, match=re.escape(difference.remedy)):
            run(whole(query))
    if remedy:
        assert_same_answer(shop, whole(remedy), original=whole(query))


@pytest.mark.parametrize(
    ("database", "query"),
    cases(
        quick=[
            (
                POSTGRES,
                """SELECT o.tier, sum(prep) AS total, max(prep) AS longest, count(DISTINCT prep) AS kinds
                FROM orders o JOIN customers c ON o.tier = c.level WHERE prep > '1 hour' GROUP BY o.tier""",
            ),
        ],
        long=[
            *(
                (POSTGRES, query)
                for query in (
                    "WHERE tier = 'gold' AND status IN ('new', 'paid') AND note <> 'Oslo' AND code < 'c'",
                    "WHERE tier LIKE '%d %'",
                    f"{_WITH_ARRAYS} id = ANY (ids) OR id > 50 AND id <> ALL (ARRAY[60, 61])",
                    "WHERE (customer, stock) IN ((1, 5), (2, 0)) OR (quantity, id) > (7, 60)",
                    "WHERE tier <> 'silver' AND tier LIKE 'go%'",
                    "WHERE paid > '2026-01-31 12:00:00+00' AND token > '99999999-0000-0000-0000-000000000000'",
                    "ORDER BY quantity DESC",
                    "ORDER BY coalesce(total, 0) * quantity DESC",
                    "WHERE total > 0 ORDER BY total DESC",
                    "ORDER BY prep, tier IS NULL, code",
                    "SELECT customer, count(*) AS n FROM orders GROUP BY 1 ORDER BY n DESC, 1 LIMIT 5",
                    "SELECT customer, sum(quantity) AS n FROM orders GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5",
                    "SELECT status, tier, note, address, count(*) AS n FROM orders GROUP BY 1, 2, 3, 4",
                    "WITH t AS (SELECT id, prep AS span FROM orders) SELECT id FROM t WHERE span = '2 days'",
                    "SELECT id, sum(placed - TIMESTAMP '2026-01-01') OVER (PARTITION BY quantity) AS x FROM orders",
                    per_customer("round(avg(quantity))"),
                    per_customer("sum(stock) / count(*)"),
                    "total::float8 / 3 + weight / 4 + stock::numeric + total::numeric",
                    "extract(year FROM due) / 100 + extract(epoch FROM paid) + extract(epoch FROM prep)",
                    "substr(note, strpos(note, 's') + 1) || quantity || total",
                )
            ),
            (MYSQL, "stock / 6"),
            (MYSQL, "rank() OVER (ORDER BY status DESC)"),
            (MYSQL, "WHERE CAST(paid AS date) = '2026-01-31' AND hour(paid) > 9"),
            (MYSQL, "total / stock"),
            (MYSQL, per_customer("avg(quantity)")),
            (MYSQL, "SELECT status, code, count(*) AS n, sum(total) AS total FROM orders GROUP BY 1, 2"),
            (MYSQL, "WHERE code >= 'Oslo' ORDER BY quantity, total DESC"),
            (MYSQL, "concat(id, '-', quantity, char_length(coalesce(note, '')))"),
        ],
    ),
)
def test_a_query_that_cannot_differ_is_accepted(request, database, query):
    assert_same_answer(request.getfixturevalue(database), whole(query))


_TIMES = (
    "YYYY-MM", "yyyy-mm-dd hh24:mi:ss.ms US", 'IYYY-"W"IW-ID', "FMMonth FMDD, YY", "Dy DD MON HH12:MI am",
    "Day|Month|DDD %", 'YYYY-"Q"Q',
)  # fmt: skip
_AMOUNTS = ("FM999,990.00", "999.99", "FM9,999.00", "9,999", "0000", "FM90.0", "99")
_PATTERNS = ('{"size": 9}', '{"size": 9.0, "kind": "box"}', '{"size": "9"}', "{}", '"box"', "9")
_NESTED = """'{"a": [1, {"b": null, "c": [true, "x"]}], "d": {"size": 9}}'::jsonb"""
_IN_NESTED = (
    '{"a": [{"c": ["x"]}, 1]}',
    '{"a": 1}',
    '{"size": 9}',
    '{"a": [{"b": null}]}',
    '{"e": null}',
    "[]",
)


@LONG
@pytest.mark.parametrize(
    "query",
    [
        "SELECT c.id, c.name, count(*) AS n FROM customers c JOIN orders o ON o.customer = c.id GROUP BY c.id",
        "SELECT id, lower(level), score * count(*) FROM customers GROUP BY 1 HAVING credit > 2 ORDER BY credit, id LIMIT 9",
        "SELECT customer, jsonb_agg(jsonb_build_object('id', id, 'total', total, 'doc', doc) ORDER BY id) FROM orders GROUP BY 1",
        "SELECT customer, jsonb_array_length(jsonb_agg(note)), every(is_gift) FROM orders GROUP BY 1",
        'SELECT id FROM customers ORDER BY name COLLATE "C" DESC, id LIMIT 9',
        "SELECT id, round(1000000000 * total / avg(total) OVER (), 2) FROM orders",
        "SELECT customer, round(100.0 * count(*) FILTER (WHERE is_gift) / count(*), 1) FROM orders GROUP BY 1",
        "SELECT customer, round(avg(quantity), 2), round(sum(weight)::numeric / 8, 2) FROM orders GROUP BY 1",
        "WITH t AS (SELECT total / 8 AS part FROM orders) SELECT round(sum(a.part), 2) FROM t a JOIN t b USING (part)",
        per_customer("avg(prep)"),
        "SELECT id, avg(prep) FILTER (WHERE is_gift) OVER (PARTITION BY quantity) FROM orders",
        "SELECT id, ratio = 0.1, ratio * quantity, 1 - ratio, avg(ratio) OVER (PARTITION BY customer) FROM orders",
        "SELECT customer, avg(ratio) FILTER (WHERE ratio IS NOT NULL AND is_gift) FROM orders GROUP BY 1",
        "SELECT id, avg(weight) OVER (PARTITION BY ratio) FROM orders",
        "WHERE code ILIKE 'é%' OR code NOT ILIKE '%o\\_%' AND email IN ('BOB@x.org')",
        "SELECT id, " + ", ".join(f"to_char(placed, '{pattern}')" for pattern in _TIMES) + " FROM orders",
        *(
            "SELECT id, "
            + ", ".join(f"to_char({number}, '{pattern}')" for pattern in _AMOUNTS)
            + " FROM orders"
            for number in ("total * stock", "rate", "weight", "stock")
        ),
        "SELECT id, " + ", ".join(f"doc @> '{pattern}'" for pattern in _PATTERNS) + " FROM orders",
        "SELECT id, "
        + ", ".join(f"'{pattern}'::jsonb <@ {_NESTED}" for pattern in _IN_NESTED)
        + " FROM orders",
    ],
)
def test_the_everyday_sql_of_postgresql_runs_unchanged(postgres, query):
    assert_same_answer(postgres, whole(query))


@LONG
def test_a_view_sorts_in_the_language_that_its_query_names(postgres):
    query = "SELECT id FROM customers ORDER BY name{}, id LIMIT 15"
    assert_same_answer(postgres, query.format(" COLLATE en"), original=query.format(""))


@LONG
@pytest.mark.parametrize(
    "query",
    [
        "SELECT DISTINCT ON (address) address, id FROM orders ORDER BY address, id DESC",
        "SELECT id, address FROM orders ORDER BY address DESC",
    ],
)
def test_the_order_of_all_rows_matters_only_in_a_one_time_query(postgres, query):
    assert postgres.mismatch(query, postgres.view_rows(postgres.define(query))) is None
    with pytest.raises(RafkaError, match="`ORDER BY address"):
        postgres.one_time_rows(query)


def test_a_view_is_keyed_by_what_it_groups_by(postgres):
    for query, key in (
        ("SELECT DISTINCT ON (customer) customer, id FROM orders ORDER BY customer, id DESC", ["customer"]),
        ("SELECT id, total, count(*) FROM orders GROUP BY id", ["id"]),
    ):
        assert postgres.define(query).primary_key == key
    with pytest.raises(RafkaError, match="must appear in the GROUP BY"):
        postgres.define("SELECT customer, total FROM orders GROUP BY customer")


@LONG
def test_a_view_that_copies_every_column_has_the_rows_of_the_table(postgres):
    assert_same_answer(postgres, f"SELECT {', '.join(PostgresShop.tables['orders'])} FROM orders")
