"""Runs views over given batches, and prints their records and their state: `python written_bytes.py GROUP`.

It uses the `rafka` that PYTHONPATH names, so the outputs of two releases can be compared. The groups "generated" and
"nexmark" take their queries from the tests in the directory that the second argument names.
"""

import json
import struct
import sys
from collections import Counter, deque
from importlib import import_module
from inspect import signature
from random import Random

import attrs

from rafka.client.partitioner import partition_of
from rafka.client.views import SourceSchemas, ViewSource
from rafka.sql.records import SchemaReaders
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.streams import TestDriver

try:
    from rafka.formats.table_header import TableHeader
    from rafka.schemas.source import AVRO, SchemaSource
except ModuleNotFoundError:  # those are the names in the previous release
    from rafka.common.formats.table_header import TableHeader
    from rafka.serdes.schemas.source import AVRO, SchemaSource

    sys.modules["rafka.formats.table_header"] = sys.modules[
        TableHeader.__module__
    ]  # for that release's tests

IS_STAGED = "partitions" in signature(ViewPlanner).parameters
"""Whether this is a release that runs a view in several tasks."""
FIELDS = {"k": "BIGINT", "s": "VARCHAR", "d": "DECIMAL(38,2)", "f": "DOUBLE", "t": "TIMESTAMP", "tags": "VARCHAR[]"}  # fmt: skip
BUILT_IN = {"_key": "VARCHAR", "_offset": "BIGINT", "_time": "TIMESTAMPTZ", "_headers": "MAP(VARCHAR, VARCHAR)", "_value": "VARCHAR"}  # fmt: skip
TABLE = TableHeader({"k": "int64", "s": "string", "d": "decimal(12,2)", "f": "float64", "t": "timestamp", "tags": ""})  # fmt: skip
AVRO_TYPES = {
    "skipped": "string",
    "k": ["null", "long"],
    "s": ["string", "null"],
    "d": {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2},
    "f": ["null", "double"],
    "t": {"type": "long", "logicalType": "local-timestamp-micros"},
    "tags": {"type": "array", "items": "string"},
}
ODD_JSON = [
    b'{"k":1.5}', b'{"k":2.0,"s":7}', b'{"k":true}', b'{"k":1,"k":2}', b'{"\\u006b":3,"s":"\\u00e9\\n"}', b"[1]", b"",
    b'{"k":1,"other":"\xff"}', b'\xef\xbb\xbf{"k":1}', b'{"k":1,"f":NaN}', b'{"k":2,"f":1e3,"d":1E+2}', b'{"k":1},{"k":2}',
    b'{"k":1,"t":"never"}', b'{"k":99999999999999999999}', b'{"k":1,"tags":"x"}', b'{"k":1,"other":"\\ud800"}', b"{}",
    b'{"k":1,"s":{"a":1.50}}', b'{"k":-0,"f":-0.0,"d":0.10}', b'{"k":1,"d":0.125}',
]  # fmt: skip
WINDOW = "SELECT time_bucket(INTERVAL 1 MINUTE, t) AS start, {} GROUP BY ALL HAVING start + INTERVAL 65 SECOND <= watermark(t)"
QUERIES = {
    "projection": "SELECT k, s, d * 2 AS twice, f, t, unnest(tags) AS tag FROM a WHERE k IS DISTINCT FROM 2",
    "built-in columns": "SELECT _key, _offset, _time, _headers['trace'] AS trace, k FROM a",
    "whole value": "SELECT _value, s FROM a",
    "sum": "SELECT s, count(*) AS n, sum(d) AS total FROM a GROUP BY s",
    "max of a table": "SELECT k, max(d) AS most, count(*) AS n FROM latest(a) GROUP BY k",
    "join of tables": "SELECT x.s, y.d FROM latest(a) x LEFT JOIN latest(b) y ON x.k = y.k",
    "keep": "SELECT s, count(*) AS n, min(d) AS least FROM kept GROUP BY s",
    "watermark": WINDOW.format("s, sum(d) AS total FROM a"),
    "watermark with all rows": WINDOW.format("median(k) AS middle FROM a"),
    "union": "SELECT k, s FROM a UNION ALL SELECT k, s FROM b",
    "clock": "SELECT k, s FROM a WHERE _time > now() - INTERVAL 1 MINUTE",
}
SHORT = {
    "json": ["projection", "keep", "watermark"],
    "headers": ["built-in columns", "max of a table"],
    "avro": ["projection", "sum"],
}


class Registry:
    """The part of a `SchemaLookup` that reading needs. The second schema has its fields in reverse order."""

    def source(self, schema_id, _subject=""):
        fields = [{"name": name, "type": kind} for name, kind in AVRO_TYPES.items()]
        schema = {"type": "record", "name": "Row", "fields": fields if schema_id == 1 else fields[::-1]}
        return SchemaSource(AVRO, json.dumps(schema))


def varint(number):
    number, data = (number << 1) ^ (number >> 63), bytearray()
    while number > 0x7F:
        data.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*data, number])


def sized(data):
    return varint(len(data)) + data


def in_avro(row, schema_id):
    fields = [
        sized(b"unread"),
        b"\0" if row["k"] is None else b"\2" + varint(row["k"]),
        b"\2" if row["s"] is None else b"\0" + sized(row["s"].encode()),
        sized(round(float(row["d"]) * 100).to_bytes(4, signed=True)),
        b"\0" if row["f"] is None else b"\2" + struct.pack("<d", row["f"]),
        varint(row["seconds"] * 10**6),
        b"".join(b"\2" + sized(tag.encode()) for tag in row["tags"]) + b"\0",
    ]
    return b"\0" + schema_id.to_bytes(4) + b"".join(fields if schema_id == 1 else fields[::-1])


def records_in(form, random):
    """Return 600 records as topic, key, value, headers and time. Only the last 200 have unusual ones among them."""
    records = []
    for number in range(600):
        seconds = number + random.randrange(20)
        row = {
            "k": random.choice([None, 1, 2, 3, -(2**62)]),
            "s": random.choice([None, "a", "", "é'\"\n"]),
            "d": random.choice(["0.10", "-2.50", "1234.56"]),
            "f": random.choice([None, 0.5, -1.25]),
            "t": f"1970-01-01 00:{seconds // 60:02}:{seconds % 60:02}",
            "tags": random.choice([[], ["x"], ["x", "y"]]),
            "seconds": seconds,
        }
        is_odd = number >= 400 and random.random() < 0.15
        headers = [TABLE.encode(), ("trace", b"%d" % number)] if form == "headers" else []
        if form == "avro":
            value = in_avro(row, 2 if is_odd else 1)
            if is_odd:
                value = random.choice([value, value[:-3], value + b"\0", b'{"k":1}', value.replace(b"\xc3", b"\xff")])  # fmt: skip
        else:
            value = random.choice(ODD_JSON) if is_odd else json.dumps(row).encode()
        key = None if is_odd and number % 5 == 0 else b"key%d" % random.randrange(12)
        value = None if random.random() < 0.05 else value
        records.append(
            (random.choice("ab"), key, value, tuple(headers[is_odd and number % 2 :]), number * 300)
        )
    return records


def staged_planner(query, sources, partitions, schemas, **options):
    """Return a planner, given the arguments that the previous release and its tests pass."""
    return ViewPlanner(query, sources, *[partitions] * IS_STAGED, schemas, **options)


def driver_of(query, form):
    columns, fields = BUILT_IN | FIELDS, {name: name for name in FIELDS}
    sources = {topic: ViewSource(topic, columns, fields) for topic in "ab"}
    sources |= {f"latest({topic})": ViewSource(topic, columns, fields, is_latest=True) for topic in "ab"}
    sources["kept"] = ViewSource("a", columns, fields, keep_ms=60_000, start_ms=3000)
    sources = {name: source for name, source in sources.items() if f" {name}" in query}
    known = {} if form == "json" else dict.fromkeys(sources, SourceSchemas(list(FIELDS), [], []))
    view = definition_of("v", query, sources, 2, {}, is_view=True, schemas=known)
    details = attrs.evolve(view.details, created_ms=0)
    planner = staged_planner(view.query, sources, 2, SchemaReaders(Registry()), details=details)
    return TestDriver(planner.topology(attrs.evolve(view, details=details)), partitions=2)


def written_by(driver, batches):
    """Process each batch to its end, and let 40 seconds pass. Return the records of each partition, and the stores."""
    written = {}
    take = driver._take

    def take_and_note(task):
        taken = sorted(take(task), key=lambda record: record[:2])
        for topic, partition, row in taken:
            written.setdefault(f"{topic} {partition}", []).append(list(map(repr, row)))
        return taken

    driver._take = take_and_note
    offsets = Counter()
    for batch in batches:
        pending = deque((topic, partition_of(key or b"", 2), (key, *rest)) for topic, key, *rest in batch)
        while pending:
            touched = set()
            for topic, partition, row in pending:
                if topic in driver._readers:
                    touched.add(name := (driver._readers[topic], partition if len(driver._tasks) > 1 else 0))
                    where = [] if IS_STAGED else [partition]
                    driver._tasks[name].process(topic, [(*row, offsets[topic, partition])], *where)
                    offsets[topic, partition] += 1
            pending = deque()
            for name in sorted(touched):
                driver._tasks[name].end_batch()
                pending += take_and_note(driver._tasks[name])
        driver.advance_wall_clock("40s")
        driver.restart()
    for name, records in written.items():
        if name.startswith("v-failed"):  # the order of dead letters is not defined
            records.sort()
    stores = [
        [name, task, {key.hex(): value.hex() for key, value in store.entries.items()}]
        for (_, task), by_name in driver._stores.items()
        for name, store in by_name.items()
    ]
    return {"records": written, "stores": stores, "is_divided": len(driver._tasks) > 1}


def from_tests(records):
    return [(topic, key.encode(), value and json.dumps(value).encode(), (), number // 3) for number, (topic, key, value) in enumerate(records)]  # fmt: skip


def cases(group):
    """Yield the name, the driver and the records of each case."""
    if group == "generated":
        test_judge = import_module("tests.sql.test_judge")  # that of the release, whose queries both can run
        queries = import_module("tests.sql.generated_queries")
        queries.ViewPlanner = staged_planner
        for seed in range(24):
            random = Random(seed)
            query = (test_judge.generated_nested if seed % 3 == 2 else queries.generated)(random)
            records = from_tests(queries.records_of(random, 160))
            for value in random.sample(ODD_JSON, 5 * (seed % 2)):
                index = random.randrange(len(records))
                records[index] = (*records[index][:2], value, *records[index][3:])
            yield query, queries.planned(query), records
    elif group == "nexmark":
        test_nexmark = import_module("tests.sql.test_nexmark")
        test_nexmark.ViewPlanner = staged_planner
        for name, query in test_nexmark.QUERIES.items():
            yield name, test_nexmark.view_of(query), from_tests(test_nexmark.auction_site(Random(1)))
    else:
        for form, short in SHORT.items():
            for name in short if group == "short" else [name for name in QUERIES if name not in short]:
                records = records_in(form, Random(name))
                if (
                    "watermark" in name
                ):  # which rows are late would otherwise depend on the order of the partitions
                    records = [(topic, b"key", *rest) for topic, _, *rest in records]
                yield f"{name}, {form}", driver_of(QUERIES[name], form), records


if __name__ == "__main__":
    sys.path[:0] = sys.argv[2:]  # for `tests` alone, since `rafka` has been imported
    results = {}
    for name, driver, records in cases(sys.argv[1]):
        third = len(records) // 3
        batches = (
            records[:third],
            records[third : third + 1],
            records[third + 1 : 2 * third],
            records[2 * third :],
        )
        results[name] = written_by(driver, batches)
    json.dump(results, sys.stdout)
