"""DuckDB is the judge: for generated queries and input, a view equals the same query run once over all records."""

import json
from random import Random

import attrs
import pytest

from rafka.client.views import ViewSource
from rafka.core.errors import RafkaError
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.streams import TestDriver
from tests.sql.generated_queries import (
    SOURCES,
    SUBQUERY_TESTS,
    TABLES,
    TESTS,
    deliver,
    generated,
    judge,
    planned,
)

ORDERS = ["n DESC", "s", "f DESC NULLS FIRST", "d", "t - TIMESTAMP '2026-01-01' DESC", "tags", "k % 2"]
EXTREMES = ["min(s)", "max(d)", "max(tags)", "min(f) FILTER (k > 1)", "bool_and(n > 0)", "arg_min(-n, n)"]


def generated_nested(random):
    """Return a query with subqueries, commas, a top N or extremes. Rows that tie in its orders are equal."""

    def table():
        return random.choice([*TABLES, "latest(a)", "latest(b)", f"({generated(random, 0)})"])

    def test():
        choices = {"not": ["", "NOT "], "op": ["<", "<=", "=", ">=", ">"], "test": TESTS}
        choices["aggregate"] = ["min", "max", "count", "sum"]
        chosen = {name: random.choice(options).replace("{}", "") for name, options in choices.items()}
        return random.choice(SUBQUERY_TESTS).format(t=table(), **chosen)

    order, limit = ", ".join(random.sample(ORDERS, 2)), random.randrange(1, 5)
    rank = f"{random.choice(['rank', 'dense_rank'])}() OVER (PARTITION BY k ORDER BY {order})"
    return random.choice(
        [
            f"SELECT x.k, x.s, x.n FROM {table()} x WHERE {test()}",
            f"SELECT x.k, x.s FROM {table()} x WHERE {test()} {random.choice(['AND', 'OR'])} {test()}",
            f"SELECT x.k, {test()} AS passes FROM {table()} x",
            f"SELECT x.s, count(*) FILTER ({test()}) FROM {table()} x GROUP BY ALL",
            f"SELECT x.k, max(x.d) FROM {table()} x GROUP BY x.k, x.s, x.n, x.f, x.t HAVING {test()}",
            f"SELECT x.n, z.d FROM {table()} x, {table()} z WHERE z.k = x.k AND z.n < 7 AND {test()}",
            f"SELECT x.n, y.s, z.d FROM {table()} x, {table()} y, {table()} z WHERE x.k = z.k AND y.s = z.s",
            f"SELECT k, s FROM {table()} ORDER BY {order}, k, 2 LIMIT {limit} OFFSET {random.randrange(2)}",
            f"SELECT s, sum(k) AS total FROM {table()} GROUP BY s ORDER BY total DESC, min(t), s LIMIT {limit}",
            f"SELECT k, n, place FROM (SELECT *, {rank} AS place FROM {table()}) WHERE place <= {limit}",
            f"SELECT k, count(*), sum(n), {', '.join(random.sample(EXTREMES, 2))} FROM {table()} GROUP BY k",
        ]
    )


@pytest.mark.parametrize(
    "seed", [*range(12), *(pytest.param(one, marks=pytest.mark.long) for one in range(12, 200))]
)
def test_a_generated_query(seed):
    random = Random(seed)
    judge(generated(random), random)


@pytest.mark.parametrize(
    "seed", [*range(2), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 120))]
)
def test_a_generated_query_with_subqueries_or_limits(seed):
    random = Random(seed)
    judge(generated_nested(random), random)


@pytest.mark.parametrize(
    "query",
    [
        "SELECT k, n NOT IN (SELECT n FROM latest(b) WHERE k = 2) FROM latest(a)",
        "FROM latest(a) WHERE k > (SELECT avg(k) FROM latest(b))",
        "SELECT s FROM latest(a) a GROUP BY s HAVING count(*) >= (SELECT count(*) FROM b WHERE b.s = a.s)",
        "SELECT DISTINCT s, k FROM latest(a) ORDER BY ALL DESC LIMIT 3",
        *(
            pytest.param(query, marks=pytest.mark.long)
            for query in (
                "FROM latest(a) a, (SELECT s AS name, n FROM b) x, latest(b) c WHERE a.k = c.k AND name = c.s",
                "SELECT k, n - m FROM latest(a), (SELECT min(k) AS m FROM latest(b)) WHERE k > m",
                "FROM latest(a) WHERE n = (SELECT max(n) FROM latest(b))",
                "FROM a WHERE k IN (SELECT k FROM latest(b) WHERE s NOT IN (SELECT s FROM a WHERE n = 7))",
                "SELECT k + 1 AS j, j IN (SELECT k FROM latest(b)) FROM a WHERE j > 2",
                "SELECT k, (SELECT n FROM latest(b) b WHERE b._key = a._key) FROM latest(a) a",
                "SELECT k, count(*) / (SELECT count(*) FROM a) FROM a GROUP BY k",
                "SELECT k FROM a UNION ALL SELECT n FROM latest(b) ORDER BY k DESC LIMIT 9",
                "SELECT k, t FROM a QUALIFY row_number() OVER (PARTITION BY k ORDER BY t DESC) = 1",
                "SELECT repeat('x', 300) || s AS long FROM latest(a) ORDER BY long DESC LIMIT 2",
                "SELECT max(repeat('x', 300) || s), min(to_days(k::INT * 20) - INTERVAL 1 MONTH) FROM latest(a)",
                "SELECT k FROM a ORDER BY k LIMIT 0",
            )
        ),
        "FROM a",
        "SELECT count(*), sum(n), avg(k) FROM latest(a) WHERE k = 2",
        "SELECT k + 1 AS j, j * 2 AS m, sum(n) AS total, total + 1 FROM a WHERE j > 2 GROUP BY j HAVING total > 0",
        "SELECT u.tag, count(*) FROM a, unnest(a.tags) u(tag) GROUP BY tag",
        """SELECT start, sum(d) FROM a, generate_series(time_bucket(INTERVAL 1 MINUTE, t) - INTERVAL 1 MINUTE, t,
           INTERVAL 1 MINUTE) hops(start) GROUP BY start""",
        """WITH marked AS (SELECT k, t, t - lag(t) OVER (PARTITION BY k ORDER BY t) > INTERVAL 40 SECOND AS is_new FROM a),
           numbered(k, t, visit) AS (SELECT k, t, count(*) FILTER (is_new) OVER (PARTITION BY k ORDER BY t) FROM marked)
           SELECT k, min(t), max(t), count(*) FROM numbered GROUP BY k, visit""",
        "SELECT time_bucket(INTERVAL 2 MINUTE, t) AS w, max(t) AS t FROM a GROUP BY ALL",
        "SELECT k % 2 AS odd, median(k) AS k FROM a GROUP BY ALL",
        "SELECT s, count(*) AS rows, rows * 2 AS twice FROM a GROUP BY ALL",
        "SELECT * FROM a JOIN latest(b) b USING (k)",
        "SELECT b.*, c.n FROM a JOIN b ON a.k = b.k LEFT JOIN latest(a) c ON c._key = b._key WHERE a.n = 1",
        "SELECT a.k, a.t, b.t FROM a ASOF LEFT JOIN b ON a.k = b.k AND a.t >= b.t",
    ],
)
def test_a_written_query(query):
    judge(query, Random(1))


@pytest.mark.parametrize(
    ("query", "name"),
    [
        ("FROM a LIMIT 3", "LIMIT without ORDER BY"),
        ("FROM a ORDER BY k LIMIT 10%", "this LIMIT"),
        ("SELECT now(), k FROM a", "now"),
        ("FROM a WHERE t > current_date OR t < current_date - 9", "current_date"),
        ("FROM a WHERE now() - t < INTERVAL 1 HOUR", "now"),
        ("FROM a WHERE k > hour(now())", "now"),
        ("SELECT k FROM a GROUP BY k HAVING count(*) FILTER (t > now()) > 1", "now"),
        ("FROM a WHERE EXISTS (FROM b WHERE b.k = a.k AND a.t > now())", "now"),
        ("FROM a WHERE t < watermark(t)", "watermark"),
        ("SELECT t FROM latest(a) GROUP BY t HAVING t < watermark(t)", "watermark.. over latest"),
        ("FROM a WHERE random() < 0.5", "random"),
        ("FROM a WHERE EXISTS (FROM b WHERE b.k < a.k)", "outer query without an equality"),
        ("FROM a JOIN b ON a.k = b.k AND a.n IN (SELECT n FROM b)", "a subquery in ON"),
        ("FROM a, LATERAL (FROM b WHERE b.k = a.k)", "LATERAL"),
        ("FROM a, b", "CROSS JOIN"),
        ("FROM a JOIN b ON a.k < b.k", "a join without an equality"),
        ("SELECT k FROM a UNION BY NAME SELECT n FROM b", "UNION BY NAME"),
        ("FROM a WHERE EXISTS (SELECT k FROM b EXCEPT SELECT a.k)", "EXCEPT that refers to the outer query"),
        ("FROM a JOIN (VALUES ((SELECT max(k) FROM b))) v(k) USING (k)", "a subquery in VALUES"),
        ("FROM a WHERE t = ANY ([now()])", "now"),
        ("SELECT k, count(*) FROM a GROUP BY ROLLUP (k)", "ROLLUP"),
        ("SELECT list(k) FROM a", "list.. without ORDER BY"),
        ("SELECT count(*) FROM a GROUP BY s COLLATE NOCASE", "COLLATE in GROUP BY"),
        ("SELECT DISTINCT ON (s COLLATE NOCASE) n FROM a", "COLLATE in ORDER BY or DISTINCT ON"),
        ("SELECT sum(n) EXPORT_STATE AS total FROM a", "EXPORT_STATE"),
        ("SELECT k, [sum(n) EXPORT_STATE] AS totals FROM a GROUP BY k", "EXPORT_STATE"),
        ("SELECT finalize(x) AS total FROM (SELECT sum(n) EXPORT_STATE AS x FROM a)", "EXPORT_STATE"),
        ("FROM a USING SAMPLE 3", "a sample"),
        ("SELECT current_setting('http_proxy') FROM a", "current_setting"),
        ("SELECT json_serialize_plan('SELECT 1', optimize := true) FROM a", "json_serialize_plan"),
        ("SELECT k, value FROM a JOIN duckdb_settings() ON s = name", "duckdb_settings"),
    ],
)
def test_what_has_no_plan_is_refused_by_name(query, name):
    with pytest.raises(RafkaError, match=f"does not support .*{name}"):
        planned(query)


def test_an_exported_state_may_be_finalized_in_the_same_expression():
    driver = planned("SELECT finalize(sum(n) EXPORT_STATE) AS total FROM a")
    deliver(driver, [("a", "x", {"n": 1}), ("a", "x", {"n": 2})])
    assert driver.read("v")[-1] == ("[]", {"total": 3})


def test_a_record_that_fails_is_set_aside_alone():
    driver = planned("SELECT sum(n * 4) AS total FROM a")
    deliver(driver, [("a", "x", {"n": n}) for n in (1, 2**62, 7.5, 2)])
    assert driver.read("v")[-1] == ("[]", {"total": 12})
    misfit, overflow = (value for _, value in driver.read("v-failed"))
    assert (misfit["error"], misfit["topic"], misfit["offset"]) == ("7.5 is no BIGINT", "a", 2)
    assert "Overflow in multiplication" in overflow["error"]
    assert driver.dropped == {"failed": 2}


def test_a_query_reads_no_file():
    with pytest.raises(RafkaError, match="file system operations are disabled"):
        planned(f"SELECT k, content FROM a, read_text('{__file__}')")


def test_records_leave_a_table_at_their_age():
    query = "SELECT k, count(*) AS n, max(n) AS most FROM a GROUP BY k"
    sources = {"a": attrs.evolve(SOURCES["a"], keep_ms=60_000, start_ms=1000)}
    view = definition_of("v", query, sources, 2, {}, is_view=True)
    driver, rows = TestDriver(ViewPlanner(query, sources, None).topology(view), partitions=2), {}

    def after(span):
        driver.advance_wall_clock(span)
        driver.restart()
        rows.update(driver.read("v"))
        return sorted(tuple(one.values()) for one in rows.values() if one)

    for time, k, n in ((999, 1, 9), (30_000, 1, 2), (1000, 1, 7), (1000, 2, 1), (1000, 2, 1)):
        driver.send("a", json.dumps({"k": k, "n": n}).encode(), key=b"x", time=time)
    assert after("61s") == [(1, 2, 7), (2, 2, 1)]
    assert after("1ms") == [(1, 1, 2)]
    assert after("29s") == []


def test_an_insert_keeps_keys_and_leaves_out_places():
    driver = planned("SELECT _key, _offset, d, 'nan'::DOUBLE AS f FROM a WHERE k = 1", is_view=False)
    for k in (1, 2):
        driver.send("a", b'{"k": %d, "d": 12345678901234567.891}' % k, key=b"ann")
    assert driver.read("v", "text") == [("ann", '{"d":12345678901234567.891,"f":"NaN"}')]


@pytest.mark.parametrize(
    ("query", "derived"),
    [
        ("SELECT k, upper(s) AS loud, len(s) FROM a", {"loud", "len(s)"}),
        ("SELECT k, y AS z FROM (SELECT k, x AS y FROM (SELECT k, s AS x FROM a))", {"z"}),
        ("SELECT k FROM a UNION ALL SELECT len(s) FROM a", {"k"}),
        ("SELECT p FROM (SELECT s FROM a) t(p)", {"p"}),
        ("SELECT k, right(to_json(a), 9) AS part FROM a", {"part"}),
    ],
)
def test_lineage_names_the_columns_that_show_a_field(query, derived):
    assert (
        definition_of("v", query, {"a": SOURCES["a"]}, 1, {}, is_view=True).lineage.made_of({"s"}) == derived
    )


def test_lineage_follows_a_field_inside_another():
    kinds = {"home": "STRUCT(zip BIGINT, place STRUCT(city VARCHAR)[])", "extra": "JSON"}
    query = """SELECT home, home.zip, home.zip + 1 AS next, right(home::VARCHAR, 9) AS tail,
        struct_values(home.place[1])::VARCHAR AS bare, right(extra, 9) AS rest FROM a"""
    view = definition_of("v", query, {"a": ViewSource("a", kinds, {})}, 1, {}, is_view=True)
    assert view.lineage.made_of({"city"}) == {"tail", "bare", "rest"}
