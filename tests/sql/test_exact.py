"""`exact_divide` and `exact_avg`, and the advice for the functions that DuckDB lacks."""

import re
from decimal import ROUND_HALF_UP, Context, Decimal
from random import Random

import pytest

from rafka.core.errors import RafkaError
from rafka.sql.equivalents import EQUIVALENTS
from rafka.sql.session import THREAD_BYTES, sql_session
from rafka.sql.views.planner import ViewPlanner
from tests.sql.planned_views import defined


def rows_of(query):
    with sql_session(query, THREAD_BYTES) as session:
        return [list(row) for page in session.result().text_pages() for row in page]


@pytest.mark.sampled("places")
@pytest.mark.parametrize("places", [0, 2, 9])
def test_a_quotient_is_rounded_once_with_halves_away_from_zero(places):
    random, context = Random(places), Context(prec=80, rounding=ROUND_HALF_UP)
    divisors = ["1.2", "-8", "3", "0.004", "2"]
    pairs = [
        (Decimal(random.randrange(-(10**digits), 10**digits)).scaleb(-2), Decimal(random.choice(divisors)))
        for digits in (1, 3, 5, 20) * 50
    ]
    values = ", ".join(f"('{a}'::DECIMAL(38, 2), '{b}'::DECIMAL(38, 3))" for a, b in pairs)
    found = rows_of(f"SELECT exact_divide(a, b, {places}) FROM (VALUES {values}) t(a, b)")
    unit = Decimal(1).scaleb(-places)
    assert [Decimal(text) for (text,) in found] == [
        context.quantize(context.divide(a, b), unit) for a, b in pairs
    ]


def test_decimals_are_divided_and_averaged_exactly_under_their_written_names():
    query = "SELECT round(2.01 / 2, 2), avg(x), 7 / 2 FROM (VALUES (1.01), (1.02)) t(x)"
    assert rows_of("SELECT rank() OVER (ORDER BY x / 3) FROM (VALUES (1.5)) t(x)") == [["1"]]
    assert rows_of(query) == [["1.01", "1.0150000000000000", "3.5"]]
    with sql_session(query, THREAD_BYTES) as session:
        assert session.result().names == ["round((2.01 / 2), 2)", "avg(x)", "(7 / 2)"]


def test_a_long_dividend_is_divided_by_a_quotient():
    random, context = Random(0), Context(prec=80, rounding=ROUND_HALF_UP)
    pairs = [
        [context.scaleb(random.randrange(-(10**digits), 10**digits), -16) for digits in (34, 30)]
        for _ in range(50)
    ]
    values = ", ".join(f"('{a}'::DECIMAL(38, 16), '{b}'::DECIMAL(38, 16))" for a, b in pairs)
    found = [Decimal(text) for (text,) in rows_of(f"SELECT a / b FROM (VALUES {values}) t(a, b)")]
    assert found == [context.quantize(context.divide(a, b), Decimal("1e-16")) for a, b in pairs]


def test_an_exact_average_takes_the_clauses_of_an_aggregate():
    numbers = "FROM (VALUES (1.01), (1.02), (1.02), (NULL)) t(x)"
    averages = "exact_avg(x, 4), exact_avg(DISTINCT x, 2), exact_avg(x, 2) FILTER (x > 5)"
    assert rows_of(f"SELECT {averages} {numbers}") == [["1.0167", "1.02", None]]
    running = rows_of(f"SELECT exact_avg(x, 3) OVER (ORDER BY x) {numbers} ORDER BY exact_avg")
    assert running == [["1.010"], ["1.017"], ["1.017"], ["1.017"]]
    assert rows_of("SELECT exact_divide(exact_divide(1.5e-7, 3, 18), 0.001, 6)") == [["0.000050"]]


@pytest.mark.parametrize("aggregate", ["exact_avg(total, 2)", "sum(to_days(id::INT))"])
def test_a_view_keeps_one_row_for_each_group(aggregate):
    view = defined(f"SELECT customer, {aggregate} FROM latest(orders) GROUP BY customer")
    states = ViewPlanner(view.query, view.sources, None, details=view.details).kept_state(view)
    assert [content for part, content, _ in states if part == "GROUP BY"] == ["one row for each group"]


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("exact_divide(1, 0, 2)", "Division by zero"),
        ("exact_divide(1, 3)", "write exact_divide(a, b, places), with a number of places from 0 to 18"),
        ("exact_avg(1, 19)", "write exact_avg(x, places)"),
        ("'a' = ANY ('{a,b}')", "write ARRAY['a', 'b']"),
        ("to_char(now(), 'DDth')", "to_char does not know the pattern 'DDth': write strftime("),
        ("to_char(1, '$9.99')", "or printf('%.2f', x) for a number"),
        ("'{}'::jsonb @> to_json(1)", "write the pattern in quotes"),
        ("TO_DATE('1', 'D')", "In place of to_date, write strptime("),
        ("'{}'::JSON #>> '{a}'", "In place of #> and #>>, write"),
    ],
)
def test_an_error_says_what_to_write(expression, message):
    with pytest.raises(RafkaError, match=re.escape(message)):
        rows_of(f"SELECT {expression}")


def test_each_equivalent_is_for_a_function_that_duckdb_lacks_and_uses_only_those_that_it_has():
    functions = {name for (name,) in rows_of("SELECT function_name FROM duckdb_functions()")}
    assert EQUIVALENTS.keys() & functions == set()
    called = {name for advice in EQUIVALENTS.values() for name in re.findall(r"\b([a-z_]+)\(", advice)}
    assert called <= functions | {"json_agg"}
