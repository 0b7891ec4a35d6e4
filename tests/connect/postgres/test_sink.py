"""The sink for PostgreSQL, and copies of tables that the database itself compares."""

import attrs
import pytest

import rafka.testing
from rafka.connect import ConnectorContext, ConnectRecord, DataType, NativeType, struct_type
from rafka.connect.catalogue import settings_class
from rafka.connect.connectors.postgres.sink import PostgresSink
from rafka.connect.connectors.postgres.source import PostgresSource
from rafka.connect.pipeline.registry import RegistrySettings
from rafka.connect.settings import SettingsReader
from rafka.connect.testing import SinkHarness
from rafka.web.clients import ClusterAccess
from rafka.web.registry.app import registry_app
from tests.connect.services import MARKS, wait_until
from tests.connect.support import unique
from tests.connect.typed.ends import carried, store
from tests.connect.upserts import ServerSinkTests, harness_of, row, rows
from tests.web.support import served

pytestmark = MARKS
COMMON = {
    "bool": ["true", "false"],
    "int2": ["-32768"],
    "int8": ["9223372036854775807", "-9223372036854775808"],
    "float4": ["19.99", "NaN", "-0", "1e-45"],
    "float8": ["0.30000000000000004", "-Infinity", "-0", "5e-324"],
    "numeric": ["12.50", "1e60", "-0.000000000000000000000000000000000000001"],
    "numeric(10, 2)": ["12.5", "-99999999.99"],
    "text": ["", "NULL", 'a"b\\c\n\t☃', "\\N"],
    "varchar(3)": ["a  "],
    "char(3)": ["a"],
    "bytea": ["\\x", "\\x00ff"],
    "uuid": ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"],
    "json": ['{"a": 1,\n "a": 1.10}', '"\\ud83d"', "null", "1e999"],
    "jsonb": ["1", "null", '{"price": 12.50}', '"a"', "[]"],
    "date": ["0001-01-01", "9999-12-31", "infinity"],
    "time": ["24:00:00", "00:00:00.000001"],
    "timetz": ["10:00:00.5+05:30"],
    "timestamp(3)": ["2024-02-29 12:00:00.123", "-infinity"],
    "timestamptz": ["2024-02-29 12:00:00.000001+02", "infinity", "1800-01-01 00:00:00+00"],
    "interval": ["1 year 2 mons -3 days 04:05:06.7", "-00:00:00.5", "0"],
    "bit(8)": ["00000101"],
    "varbit": ["", "01"],
    "inet": ["::1/64"],
    "money": ["12.34"],
    "int4range": ["[1,5)", "empty"],
    "point": ["(1.5,2)"],
    "box[]": ["{(1,1),(0,0);(2,2),(1,1)}"],
    "xml": ["<a>b</a>"],
    "mood": ["so so"],
    "pair": ['(1,"a b")'],
    "bytea[]": ['{"\\\\xdeadbeef",NULL}'],
    "text[]": ["{}", '{"a,\\"b\\\\",NULL,"NULL",""}'],
    "jsonb[]": ['{"null",NULL,"[1]","{\\"a\\": 1.10}"}'],
    "timestamptz[]": ['{"2024-02-29 12:00:00+02",NULL}'],
    "mood[]": ['{"so so"}'],
}
BEYOND_AVRO = {
    "numeric(5, 1)": ["NaN"],
    "date ": ["0044-03-15 BC", "10000-01-01"],
    "timestamptz ": ["0044-03-15 12:00:00+00 BC", "294276-01-01 00:00:00+00"],
    "int[]": ["[0:1]={1,2}", "{{1,2},{3,NULL}}"],
    "json[]": ['{{"1"},{"[2]"}}'],
}


class TestSink(ServerSinkTests):
    local_time = "timestamp"

    def selected(self, name, declared):
        if declared.kind == "duration":
            parts = "(extract(year FROM {0}) * 12 + extract(month FROM {0})) || 'M' || extract(day FROM {0}) || 'DT'"
            clock = (
                "extract(hour FROM {0}) || 'H' || extract(minute FROM {0}) || 'M' || extract(second FROM {0})"
            )
            return f"'P' || {parts} || {clock} || 'S'".format(name)
        as_json = f"to_json({name}) #>> '{{}}'"
        return {"json": f"{name}::text", "date": as_json, "timestamp": as_json}.get(declared.kind, name)


@pytest.fixture(scope="module")
def registry():
    with rafka.testing.broker() as broker, served(registry_app(ClusterAccess(broker.bootstrap))) as client:
        yield RegistrySettings(url=str(client.base_url))


@pytest.fixture(scope="module")
def own_types(server):
    server.run("CREATE TYPE mood AS ENUM ('so so'); CREATE TYPE pair AS (n int, s text)")


def snapshot(database, table, count):
    settings = SettingsReader(takes_plain_secrets=True).read(
        settings_class(PostgresSource), database.settings | {"tables": [table]}
    )
    source, records = PostgresSource(settings, ConnectorContext(unique())), []

    def is_read():
        records.extend(batch.records if (batch := source.poll(0.05)) else ())
        return len(records) >= count

    try:
        source.open({})
        wait_until(is_read)
    finally:
        source.close()
    return records


def assert_equal(database, table, copy):
    assert rows(database, copy, f"{copy}::text") == rows(database, table, f"{table}::text")


@pytest.mark.usefixtures("own_types")
@pytest.mark.parametrize("form", ["link", "json-schema", "avro", "connect"])
def test_a_copy_through_a_topic_has_the_types_and_values_of_its_original(database, registry, form):
    samples = COMMON | (BEYOND_AVRO if form in ("link", "json-schema") else {})
    if form in ("avro", "connect"):
        samples.pop("box[]")
    columns = ", ".join(f'"c {number}" {declared}' for number, declared in enumerate(samples))
    table, copy = database.table(f"id int PRIMARY KEY, {columns}"), unique()
    with database.connect() as connection:
        for number in range(6):
            cells = [texts[number] if number < len(texts) else None for texts in samples.values()]
            connection.execute(f"INSERT INTO {table} VALUES ({number}{', %s' * len(cells)})", cells)
    records = snapshot(database, table, 6)
    store(database, carried(records, form, registry if form in ("avro", "json-schema") else None), table=copy)
    assert_equal(database, table, copy)
    types = "SELECT attname, atttypid, atttypmod FROM pg_attribute WHERE attrelid = '{}'::regclass ORDER BY attnum"
    assert database.run(types.format(copy)) == database.run(types.format(table))


def test_an_array_of_a_domain_over_an_array_is_copied(database):
    database.run(f"CREATE DOMAIN {(domain := unique())} AS bytea[]")
    table, copy = (database.table(f"id int PRIMARY KEY, a {domain}[]") for _ in range(2))
    database.run(
        rf"INSERT INTO {table} VALUES (1, ARRAY[ARRAY['\x01'::bytea, NULL]::{domain}, '{{}}'::{domain}])"
    )
    store(database, carried(snapshot(database, table, 1), "link"), table=copy)
    assert_equal(database, table, copy)


def test_plain_json_reaches_arrays_and_documents_unchanged(database):
    table = database.table("id int PRIMARY KEY, a bytea[], j jsonb, js jsonb[]")
    harness_of(database, table).write([b'{"id": 1, "a": ["3q2+7w=="], "j": {"p": 12.50}, "js": [[1], "a"]}'])
    assert rows(database, table, "a::text, j::text, js::text") == [
        (r'{"\\336\\255\\276\\357"}', '{"p": 12.50}', r'{[1],"\"a\""}')
    ]


def test_nothing_is_cut_off_and_a_time_without_an_offset_is_in_utc(database):
    database.run(f"CREATE DOMAIN {(short := unique())} AS varchar(2)")
    table = database.table(
        f"id int PRIMARY KEY, s varchar(2), d {short}, a char(2)[], b bit(2), t timestamptz"
    )
    cut = [
        row(2, s="abc"),
        row(3, d="abc"),
        row(4, a=["abc"]),
        row(5, b="101"),
        row(6, s="\ud7ff\0"),
        row(7.5, s=""),
    ]
    (harness := harness_of(database, table)).write([row(1, t="2024-01-01T10:00:00"), *cut])
    assert rows(database, table, "id, t = '2024-01-01T10:00:00Z'") == [(1, True)]
    assert len(harness.dead_letters) == len(cut)


def test_a_deferred_constraint_waits_for_the_batch_and_is_then_one_rows_fault(database):
    database.run(f"CREATE TABLE {(table := unique())} (id int PRIMARY KEY)")
    child = database.table(f"id int PRIMARY KEY, n int REFERENCES {table} DEFERRABLE")
    database.run(f"ALTER TABLE {table} ADD favourite int REFERENCES {child} DEFERRABLE")
    harness = harness_of(database, "{topic}")
    harness.write([attrs.evolve(row(1, n=1), topic=child), attrs.evolve(row(1, favourite=1), topic=table)])
    harness.write([attrs.evolve(row(key, n=n), topic=child) for key, n in [(2, 7), (3, 1)]])
    assert (rows(database, child), len(harness.dead_letters)) == ([(1, 1), (3, 1)], 1)


def test_an_identity_outside_the_key_is_inserted_and_then_left_alone(database):
    table = database.table("id int PRIMARY KEY, serial int GENERATED ALWAYS AS IDENTITY, n int")
    harness_of(database, table).write([row(1, serial=70, n=1), row(1, serial=70, n=2)])
    assert rows(database, table) == [(1, 70, 2)]


def test_rows_of_an_inheriting_table_are_left_alone(database):
    table, heir = database.table("id int PRIMARY KEY, n int, s text NOT NULL"), unique()
    database.run(f"CREATE TABLE {heir} () INHERITS ({table})")
    for name in (table, heir):
        database.run(f"INSERT INTO {name} VALUES (1, 0, ''), (2, 0, '')")
    harness_of(database, table).write([row(1), row(2, n=5)])
    assert rows(database, heir) == [(1, 0, ""), (2, 0, "")]
    assert database.run(f"SELECT * FROM ONLY {table}") == [(2, 5, "")]


def test_a_null_stays_null_whatever_the_server_says_of_arrays(database, monkeypatch):
    table = database.table("id int PRIMARY KEY, s text")
    monkeypatch.setenv("PGOPTIONS", "-c array_nulls=off")
    harness_of(database, table).write([row(1, s=None)])
    assert rows(database, table) == [(1, None)]


def test_a_trigger_sees_the_records_in_their_order(database):
    table, seen = database.table("id int PRIMARY KEY, a int, b int"), database.table("n serial, id int")
    body = f"BEGIN INSERT INTO {seen} (id) VALUES (NEW.id); RETURN NEW; END"
    database.run(f"CREATE FUNCTION {seen}() RETURNS trigger LANGUAGE plpgsql AS '{body}'")
    database.run(f"CREATE TRIGGER t AFTER INSERT ON {table} FOR EACH ROW EXECUTE FUNCTION {seen}()")
    harness_of(database, table).write([row(1, a=1), row(2, b=1), row(3, a=1)])
    assert rows(database, seen) == [(1, 1), (2, 2), (3, 3)]


def test_a_name_that_begins_with_a_schema_is_a_table_of_that(database):
    shop, other = unique(), unique()
    database.run(f'CREATE SCHEMA {shop}; CREATE SCHEMA {other}; CREATE TABLE {shop}."{shop}.old" (n int)')
    topics = [f"{shop}.orders", f"{other}.staff", f"{shop}.old", "public.x", f"{shop}.rafka_offsets"]
    topics.append(f"{other}.{'n' * 63}")
    harness = harness_of(database, "{topic}", schema=shop, schemas=other)
    harness.write([ConnectRecord({"n": 1}, topic=topic) for topic in topics])
    found = database.run(
        f"SELECT schemaname, tablename FROM pg_tables WHERE schemaname IN ('{shop}', '{other}')"
    )
    own = ["orders", f"{shop}.old", "public.x", "rafka_offsets", f"{shop}.rafka_offsets"]
    assert set(found) == {(other, "staff"), (other, "n" * 63), *((shop, name) for name in own)}


@pytest.mark.parametrize(
    "name", ["no_such_type", "int, extra int", "int --", "int PRIMARY KEY", "record", '"']
)
def test_a_sources_type_is_used_only_if_it_is_a_type_here(database, name):
    declared = struct_type({"a": DataType("int16", native=NativeType("postgres", name))})
    store(database, [ConnectRecord({"a": 1}, value_schema=declared)], table=(table := unique()))
    assert rows(database, table, "*, pg_typeof(a)::text") == [(1, "smallint")]


@pytest.mark.parametrize("has_view", [False, True])
def test_appended_rows_get_their_defaults_and_a_bad_one_is_rejected_alone(database, has_view):
    target = table = database.table("n int, s text DEFAULT 'none'")
    if has_view:
        database.run(f"CREATE VIEW {(target := unique())} AS SELECT * FROM {table}")
    (harness := harness_of(database, target)).write(
        [{"n": 1, "s": "a"}, {"n": 2, "s": "\0"}, {"n": "x"}, {"n": 4}]
    )
    assert (rows(database, table), len(harness.dead_letters)) == ([(1, "a"), (4, "none")], 2)


@pytest.mark.parametrize(
    ("constraint", "key"),
    [
        ("PRIMARY KEY (id) DEFERRABLE", []),
        ("UNIQUE (id) DEFERRABLE INITIALLY DEFERRED", ["id"]),
        ("PRIMARY KEY (id, valid WITHOUT OVERLAPS)", []),
    ],
)
def test_a_key_that_on_conflict_cannot_use_still_identifies_rows(database, constraint, key):
    database.run("CREATE EXTENSION IF NOT EXISTS btree_gist")
    table = database.table(f"id int, valid daterange, price int, {constraint}")
    harness = SinkHarness(PostgresSink, database.settings | {"table": table, "key": key})
    for changes in ([(1, 5), (1, 6), (2, 7)], [(2, 8), (3, 9)]):
        harness.write({"id": n, "valid": "[2026-01-01,2027-01-01)", "price": price} for n, price in changes)
    assert database.run(f"SELECT id, price FROM {table} ORDER BY id") == [(1, 6), (2, 8), (3, 9)]
