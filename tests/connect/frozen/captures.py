"""Captures whose records are compared with those of release 0.5.0, which are in the JSON files beside this one.

`captured` uses only what that release has too, so the files can be made again in its source tree.
"""

import re

from tests.connect.mysql.columns import COLUMNS as MYSQL_COLUMNS

ROWS = 5
POSTGRES_COLUMNS = {
    "bool": ["true", "false"],
    "int8": ["9223372036854775807", "-1"],
    "float4": ["19.99", "NaN", "-0", "1e-45"],
    "float8": ["0.30000000000000004", "-Infinity", "1e16", "0.00001"],
    "numeric": ["12.50", "1e60", "NaN"],
    "text": ["", "NULL", 'a"b\\c\n\t\x01\x7f☃\u2028😀', "\\N"],
    "bytea": ["\\x", "\\x00ff"],
    "uuid": ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"],
    "json": ['{"a": 1,\n "a": 1.10}', '"\\ud83d"', "null", "1e999"],
    "jsonb": ['{"price": 12.50, "a b": ["c, d: \\" e"]}', '"a"', "[]"],
    "date": ["0001-01-01", "infinity"],
    "timestamp": ["2024-02-29 12:00:00.123", "0044-03-15 10:00:00 BC"],
    "timestamptz": ["2024-02-29 12:00:00.000001+02", "infinity"],
    "interval": ["1 year 2 mons -3 days 04:05:06.7"],
    "int[]": ["{}", "{1,NULL}", "{{1,2},{3,4}}", "[0:1]={1,2}"],
    "float8[]": ["{1e-7,0.5,NaN}"],
    "text[]": ["{a,b}", '{"a,\\"b\\\\",NULL,"NULL",""}'],
    "jsonb[]": ['{"null",NULL,"{\\"a\\": 1.10}"}'],
}
VARYING = re.compile(rb'"(ts_.s|lsn|txId|pos|sequence|gtid|file)":(\d+|"(?:[^"\\]|\\.)*")')
"""The times and positions in an envelope."""


def _cells(is_postgres):
    if not is_postgres:
        return {kind: cells for kind, cells in MYSQL_COLUMNS.items() if "REPEAT" not in str(cells)}
    return {kind: [f"'{text}'" for text in texts] for kind, texts in POSTGRES_COLUMNS.items()}


def captured(database, form, harness_of, *, is_postgres):
    """Return the records of a snapshot, and of changes that alternate between two tables, as lists of text."""
    columns, wide, narrow = _cells(is_postgres), f"wide_{form}", f"narrow_{form}"
    count = ROWS

    def row(number):
        cells = ([*values, *["NULL"] * ROWS][number % ROWS] for values in columns.values())
        return f"INSERT INTO {wide} VALUES ({number}, {', '.join(map(str, cells))})"

    declared = ", ".join(f"c{index} {kind}" for index, kind in enumerate(columns))
    zone = "SET DateStyle = ISO; SET TIME ZONE 'UTC'" if is_postgres else "SET time_zone = '+00:00'"
    database.run(f"CREATE TABLE {wide} (id INT PRIMARY KEY, {declared})")
    database.run(f"CREATE TABLE {narrow} (name VARCHAR(9), id INT, n INT, PRIMARY KEY (id, name))")
    database.run("; ".join([zone, *map(row, range(count))]))
    harness = harness_of(wide, narrow)
    harness.read(count)
    inserts = (f"{row(n)}; INSERT INTO {narrow} VALUES ('é', {n}, 0)" for n in range(count, 2 * count))
    database.run("; ".join([zone, *inserts]))
    for statement in (
        f"UPDATE {narrow} SET n = 1 WHERE id = {count}",
        f"UPDATE {wide} SET id = 100 WHERE id = 2",
        f"DELETE FROM {wide} WHERE id = 3",
        f"INSERT INTO {narrow} VALUES ('end', 0, 0)",
    ):
        database.run(statement)
    records = harness.read(lambda: b'"end"' in harness.records[-1].key)
    return [
        [record.topic, record.key.decode(), record.value and VARYING.sub(rb'"\1":0', record.value).decode()]
        for record in records
    ]
