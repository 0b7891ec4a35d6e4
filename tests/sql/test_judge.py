"""DuckDB is the judge: for generated queries and input, a view equals the same query run once over all records."""

import json
from collections import Counter, deque
from decimal import Decimal
from random import Random

import attrs
import duckdb
import pytest

from rafka.client.partitioner import partition_of
from rafka.client.views import ViewSource
from rafka.core.errors import RafkaError
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.streams import TestDriver

FIELDS = {
    "k": "BIGINT",
    "s": "VARCHAR",
    "n": "BIGINT",
    "d": "DECIMAL(20,3)",
    "f": "DOUBLE",
    "t": "TIMESTAMP",
    "tags": "VARCHAR[]",
}
VALUES = {
    "k": [1, 2, 3, 4],
    "s": ["a", "A", "b", "", "null", "é'\""],
    "n": [-3, 0, 1, 2, 7, 2**62 + 1],
    "d": ["0.100", "-2.505", "12345678901234567.891"],
    "f": [0.0, -0.0, 0.5, -1.25, 8.0],  # sums of these are exact in any order
    "t": [f"2026-01-01 00:0{m}:{s}.000001" for m in range(4) for s in (10, 40)],
    "tags": [[], ["x"], ["x", "y", None]],
}
TABLES = ["a", "b", "latest(a)", "latest(b)"]
SOURCES = {
    table: ViewSource(
        table[-2] if "(" in table else table,
        {"_key": "VARCHAR", "_partition": "INTEGER", "_offset": "BIGINT"} | FIELDS,
        {name: name for name in FIELDS},
        is_latest="(" in table,
    )
    for table in TABLES
}
TESTS = ["{}n > 0", "{}s COLLATE NOCASE = 'a'", "{}d IS NULL OR {}f < 1", "{}k NOT IN (2, 3)", "true"]
GROUPS = [
    "{}k",
    "{}s",
    "{}f",
    "{}n % 2",
    "{}d",
    "{}tags",
    "time_bucket(INTERVAL 2 MINUTE, {}t)",
    "upper({}s)",
]
AGGREGATES = [
    *("count(*)", "count({}s)", "sum({}n)", "sum({}d)", "sum({}f)", "avg({}k)", "min({}s)", "max({}t)"),
    *("sum({}k) FILTER ({}f > 0)", "max({}d) - min({}d)", "bool_or({}n > 1)", "arg_max({}k * 2, {}k)"),
    *("count(DISTINCT {}s)", "median({}k)", "string_agg({}s, ',' ORDER BY {}s)"),
]
WINDOWS = [
    "rank() OVER (PARTITION BY {}k ORDER BY {}n)",
    "sum({}d) OVER (PARTITION BY {}s)",
    "count(*) OVER ()",
]
JOINS = ["JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "SEMI JOIN", "ANTI JOIN"]
CONDITIONS = [
    *("ON x.k = y.k", "USING (k)", "ON y.s = x.s AND x.n < y.n", "ON x.k = y.f * 2"),
    "ON x.k IS NOT DISTINCT FROM y.k AND y.t BETWEEN x.t AND x.t + INTERVAL 1 MINUTE",
]


def generated(random, depth=1):
    """Return a query. Below the top it has the columns of the topics."""

    def table():
        if depth and random.random() < 0.3:
            return f"({generated(random, 0)})"
        return random.choice(TABLES)

    def some(choices, count=1):
        return [one.replace("{}", random.choice(prefixes)) for one in random.sample(choices, count)]

    source, prefixes = f"{table()} x", ["x.", ""]
    if depth and random.random() < 0.5:
        join = random.choice(JOINS)
        source += f" {join} {table()} y {random.choice(CONDITIONS)}"
        prefixes = ["x."] if join in ("SEMI JOIN", "ANTI JOIN") else ["x.", "y."]
    rest, columns, form = f"FROM {source} WHERE {some(TESTS)[0]}", ", ".join(FIELDS), random.randrange(5)
    if not depth:
        return [
            f"SELECT {columns} {rest}",
            f"SELECT DISTINCT {columns} {rest}",
            f"SELECT k, s, count(*) n, max(d) d, sum(f) f, min(t) t, [s] tags {rest} GROUP BY ALL",
            f"SELECT {columns} {rest} QUALIFY {some(WINDOWS)[0]} <= 2",
            f"SELECT {columns} {rest} UNION ALL SELECT {columns} FROM {table()}",
        ][form]
    groups = some(GROUPS, random.randrange(3))
    if form < 2:
        items = [*groups, *some(GROUPS + WINDOWS * form)]
        return f"SELECT {random.choice(['', 'DISTINCT'])} {', '.join(items)} {rest}"
    by = random.choice(["ALL", ", ".join(groups), ", ".join(str(at + 1) for at in range(len(groups)))])
    having = random.choice(["", "", "HAVING count(*) > 1"])
    return f"SELECT {', '.join(groups + some(AGGREGATES, 2))} {rest} {by and 'GROUP BY ' + by} {having}"


SUBQUERY_TESTS = [
    "x.k {not}IN (SELECT k FROM {t} WHERE {test})",
    "x.n {not}IN (SELECT y.n FROM {t} y WHERE y.k = x.k)",
    "(x.k, x.s) {not}IN (SELECT k, s FROM {t} WHERE {test})",
    "x.f {not}IN (SELECT count(*) FROM {t} GROUP BY s)",
    "{not}EXISTS (FROM {t} y WHERE y.k = x.k AND ({test}))",
    "{not}EXISTS (FROM {t} y WHERE x.s = s AND n > x.n)",
    "{not}EXISTS (FROM {t} WHERE k = 1 AND n = 7)",
    "x.k {op} (SELECT {aggregate}(k) FROM {t} WHERE {test})",
    "(SELECT {aggregate}(f) FROM {t}) / 2 {op} x.f",
    "x.s {op} (SELECT s FROM {t} ORDER BY s DESC LIMIT 1 OFFSET 2)",
    "x.k {op} (SELECT {aggregate}(y.k) FROM {t} y WHERE y.s = x.s)",
    "x.k {op} (SELECT {aggregate}(y.k) FROM {t} y WHERE y.s = x.s AND y.t < x.t)",
    "x.n {op} (SELECT -n AS n FROM {t} y WHERE y.k = x.k ORDER BY n LIMIT 1)",
    "x.k {op} ALL (SELECT y.k FROM {t} y WHERE y.s = x.s)",
]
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


def records_of(random, count):
    for _ in range(count):
        value = {name: random.choice([None, *choices, *choices]) for name, choices in VALUES.items()}
        yield random.choice("ab"), f"key{random.randrange(8)}", None if random.random() < 0.1 else value


def once(query, records):
    """Return DuckDB's result over tables that Rafka had no part in."""
    database, offsets = duckdb.connect(config={"threads": 1}), Counter()
    rows = []
    for topic, key, value in records:
        place = topic, partition_of(key.encode(), 2)
        own = {
            "topic": topic,
            "gone": not value,
            "_key": key,
            "_partition": place[1],
            "_offset": offsets[place],
        }
        rows.append(own | (value or {}))
        offsets[place] += 1
    types = json.dumps([{"topic": "VARCHAR", "gone": "BOOLEAN"} | SOURCES["a"].columns])
    database.execute(
        f"CREATE TABLE r AS SELECT unnest(from_json(?, '{types}'), max_depth := 2)", [json.dumps(rows)]
    )
    for topic in "ab":
        own = f"SELECT * EXCLUDE (topic, gone) FROM r WHERE topic = '{topic}'"
        last = "QUALIFY _offset = max(_offset) OVER (PARTITION BY _key) AND NOT gone"
        database.execute(f"CREATE VIEW {topic} AS {own}; CREATE VIEW latest_{topic} AS {own} {last}")
        query = query.replace(f"latest({topic})", f"latest_{topic}")
    lines = database.execute(f"SELECT to_json(r) FROM ({query}) r").fetchall()
    return Counter(comparable(line) for (line,) in lines)


def comparable(line):
    """Return a row's values with exact numbers, so that 0.0 is -0.0 and 1.50 is 1.5."""
    cells = json.loads(line, parse_float=Decimal, object_pairs_hook=lambda pairs: [one for _, one in pairs])
    return tuple(str(one) if isinstance(one, list) else one for one in cells)


def planned(query, *, is_view=True):
    sources = {name: one for name, one in SOURCES.items() if name in query or "(" not in name}
    view = definition_of("v", query, sources, 2, {}, is_view=is_view)
    return TestDriver(ViewPlanner(view.query, sources, 2, None).topology(view), partitions=2)


def deliver(driver, records):
    """Process records as the engine does: all that a task has been given are one batch."""
    pending = deque(
        (topic, partition_of(key.encode(), 2), (key.encode(), value and json.dumps(value).encode(), (), time))
        for time, (topic, key, value) in enumerate(records)
    )
    while pending:
        touched = {}
        for topic, partition, row in pending:
            if topic in driver._readers:
                touched[task := driver._tasks[driver._readers[topic], partition]] = None
                task.process(topic, [(*row, driver._offsets[topic, partition])])
                driver._offsets[topic, partition] += 1
        pending = deque()
        for task in touched:
            task.end_batch()
            pending += driver._take(task)


def judge(query, random):
    driver, rows, records = planned(query), {}, list(records_of(random, 40))
    cut = random.randrange(2, 38)
    for start, end in ((0, 0), (0, cut), (cut, cut + 1), (cut + 1, 40)):
        deliver(driver, records[start:end])
        driver.restart()
        rows |= driver.read("v", "text")
        if end in (0, 40):
            found = Counter(comparable(one) for one in rows.values() if one is not None)
            assert found == once(query, records[:end]), query
    assert not driver.dropped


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
        ("FROM a ORDER BY k", "ORDER BY without LIMIT"),
        ("FROM a LIMIT 3", "LIMIT without ORDER BY"),
        ("FROM a ORDER BY k LIMIT 10%", "this LIMIT"),
        ("SELECT now(), k FROM a", "now"),
        ("FROM a WHERE t > current_date OR k = 1", "current_date"),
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
        ("SELECT k FROM a EXCEPT SELECT k FROM b", "EXCEPT"),
        ("SELECT k, count(*) FROM a GROUP BY ROLLUP (k)", "ROLLUP"),
        ("SELECT list(k) FROM a", "list.. without ORDER BY"),
        ("SELECT count(*) FROM a GROUP BY s COLLATE NOCASE", "COLLATE in GROUP BY"),
        ("SELECT DISTINCT ON (k) n FROM a", "DISTINCT ON"),
        ("SELECT rank() OVER (ORDER BY sum(n)) FROM a GROUP BY k", "OVER beside GROUP BY"),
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
    driver, rows = TestDriver(ViewPlanner(query, sources, 2, None).topology(view), partitions=2), {}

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
