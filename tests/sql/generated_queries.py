"""The tables, values and fragments of generated queries, and the delivery of their input to a view."""

import json
from collections import Counter
from decimal import Decimal

import duckdb

from rafka.client.partitioner import partition_of
from rafka.client.views import ViewSource
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.streams import TestDriver
from tests.sql.planned_views import deliver_batch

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
CONDITIONS = [
    *("ON x.k = y.k", "USING (k)", "ON y.s = x.s AND x.n < y.n", "ON x.k = y.f * 2"),
    "ON x.k IS NOT DISTINCT FROM y.k AND y.t BETWEEN x.t AND x.t + INTERVAL 1 MINUTE",
]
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
    return TestDriver(ViewPlanner(view.query, sources, None).topology(view), partitions=2)


def deliver(driver, records):
    batch = [
        (topic, partition_of(key.encode(), 2), (key.encode(), value and json.dumps(value).encode(), (), time))
        for time, (topic, key, value) in enumerate(records)
    ]
    deliver_batch(driver, batch)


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
JOINS = ["JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "SEMI JOIN", "ANTI JOIN"]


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
