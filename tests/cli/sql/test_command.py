"""`rafka sql` against a broker."""

import csv
import io
import json
import subprocess
import sys
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID

import duckdb
import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.cli.records.session import PollLoop
from rafka.client import Admin, Producer
from rafka.serdes import SchemaRegistry
from rafka.sql.spool import TopicSpool
from rafka.web.clients import ClusterAccess
from rafka.web.registry.app import registry_app
from tests.web.support import served

ORDERS = [
    {"who": "ann", "amount": 5, "to": {"city": "Oslo"}},
    {"who": "bob", "amount": 7.5, "to": {"city": "Rome", "zip": 1}, "tags": ["a"]},
    {"who": "ann", "amount": 30, "to": None},
]
DAY = 1_767_225_600_000


def fill(cli, topic, values, partitions=1):
    with Admin(cli.bootstrap) as admin, Producer(cli.bootstrap, allow_loss=True) as producer:
        if topic not in admin.list_topics():
            admin.create_topic(topic, partitions=partitions, configs={"retention.ms": "-1"})
        for at, value in enumerate(values):
            data = value if value is None or isinstance(value, bytes) else json.dumps(value).encode()
            producer.enqueue(
                topic,
                data,
                key=b"k%d" % at,
                partition=at % partitions,
                timestamp=DAY + at,
                headers=[("h", b"1")],
            )
        producer.flush()


@pytest.fixture(scope="module")
def sql(cli):
    fill(cli, "orders", ORDERS, 2)
    fill(cli, "named", [{"a": 1, "b": 2, "c": "x"}, {"a": 1, "b": 4, "c": "y", "A": 8, "_key": "own"}])
    fill(cli, "my-lines.v1", [b"plain \x1b text", b"\xff", b"1.10", None])

    def run(query, *options, code=0, text=None):
        words = ["sql", query, *map(str, options), "-b", cli.bootstrap]
        result = CliRunner().invoke(rafka, words, input=text, catch_exceptions=False)
        assert result.exit_code == code, result.output
        return result

    run.rows = lambda *words: [json.loads(line) for line in run(*words, "--json").stdout.splitlines()]
    run.column = lambda *words: [cell for row in run.rows(*words) for cell in row.values()]
    return run


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("SELECT sum(b) FROM named GROUP BY a", [6]),
        ("SELECT count(*) FROM named", [2]),
        ("SELECT max(A_) FROM named", [8]),
        ("SELECT max(_key_) FROM named", ["own"]),
        ("SELECT max(c.upper()) FROM named", ["Y"]),
        ("SELECT max(to_json(named) ->> 'c') FROM named", ["y"]),
        ("SELECT max(to_json(n) ->> 'c') FROM latest(named) n", ["y"]),
        ("SELECT max(COLUMNS('^b$')) FROM named", [4]),
        ("SELECT max(#6) FROM named", [4]),
        ("SELECT max(v) FROM named n(p, o, t, k, u, v)", [4]),
        ("SELECT count(*) FROM named JOIN (SELECT 4 AS b) USING (b)", [1]),
        ("SELECT count(*) FROM named NATURAL JOIN (SELECT 4 AS b)", [1]),
        ("SELECT max FROM (SUMMARIZE named) WHERE column_name = 'b'", ["4"]),
    ],
)
def test_a_query_gets_each_field_that_it_reads_in_any_way(sql, query, expected):
    assert sql.column(query) == expected


def test_a_topic_is_a_table_of_places_and_fields(sql):
    assert sql.rows("FROM Orders WHERE orders.to.city = 'Rome';") == [
        {"_partition": 1, "_offset": 0, "_time": "2026-01-01T00:00:00.001Z", "_key": "k1"} | ORDERS[1]
    ]
    assert sql("SELECT who, sum(amount) AS total, max(tags) t FROM orders GROUP BY 1 ORDER BY 2").stdout == (
        "who  total  t\nbob  7.5    [a]\nann  35.0   NULL\n"
    )
    assert sql.column("SELECT _headers['h'], _value FROM orders WHERE amount = 30") == [
        "1",
        json.dumps(ORDERS[2]),
    ]


def test_values_that_are_no_objects_are_text(sql):
    assert sql.column('SELECT _value FROM "my-lines.v1"') == ["plain \x1b text", "\\xff", "1.10", None]
    assert "\x1b" not in sql('FROM "my-lines.v1"').stdout


def test_no_field_is_lost_to_its_name_or_to_the_types_of_others(cli, sql):
    odd = {
        "id": 1,
        "ID": 2,
        "_key": 3,
        "a/b~'\"": 4,
        "big": 1 << 70,
        "in": {"x": 1, "X": 2},
        "s": {"q\"'": [1]},
    }
    fill(cli, "odd", [*[{"mixed": 1}] * 30, odd | {"mixed": "a", "": 5}, [1]])
    (row,) = sql.rows("SELECT * EXCLUDE (_partition, _offset, _time, _key, _value) FROM odd WHERE id = 1")
    assert list(row.values()) == ["a", *odd.values()]
    assert list(row)[1:4] == ["id", "ID_", "_key_"]


def test_numbers_that_json_lacks_are_null_at_any_depth(sql):
    query = "SELECT ['nan'::DOUBLE, '-inf'::DOUBLE, 1] AS l, 'a\"NaN' AS s FROM orders LIMIT 1"
    assert sql.rows(query) == [{"l": [None, None, 1], "s": 'a"NaN'}]


@pytest.mark.parametrize(
    ("options", "amounts"),
    [
        (["--since", DAY + 1], [7.5, 30]),
        (["--until", DAY + 2], [5, 7.5]),
        (["--from-offset", 1], [30]),
        (["--until-offset", 1, "-p", 0], [5]),
        (["--from-offset", 99], []),
        (["--since", "1s"], []),
    ],
)
def test_bounds(sql, options, amounts):
    assert sql.column("SELECT amount FROM orders ORDER BY 1", *options) == amounts


def test_aborted_and_open_transactions_are_not_read(cli, sql):
    fill(cli, "paid", [{"n": 1}])
    with Producer(cli.bootstrap, transactional_id="t") as producer:
        with pytest.raises(KeyError), producer.transaction():
            producer.send("paid", b'{"n": 2}')
            producer.flush()
            raise KeyError
        with producer.transaction():
            producer.send("paid", b'{"n": 3}')
            producer.flush()
            assert sql.column("SELECT n FROM paid") == [1]


def test_topics_join_each_other_and_files(sql, tmp_path):
    (tmp_path / "names.csv").write_text("who,name\nbob,Robert\n")
    query = f"""WITH orders AS (FROM orders WHERE amount < 9)
        SELECT name, _value FROM orders JOIN '{tmp_path}/names.csv' USING (who) JOIN "my-lines.v1" l USING (_key)"""
    assert sql("-", "--json", text="\ufeff" + query.replace("_value", "l._offset")).stdout == (
        '{"name":"Robert","_offset":1}\n'
    )


def test_csv_holds_no_formula_and_keeps_numbers(sql):
    query = """SELECT '=1+1' AS "=a", -1 b, ' -2;x' c, NULL d, e'"\\n' e"""
    assert list(csv.reader(io.StringIO(sql(query, "-f", "csv").stdout))) == [
        ["'=a", "b", "c", "d", "e"],
        ["'=1+1", "-1", "' -2;x", "", '"\n'],
    ]
    assert sql("SELECT who FROM orders LIMIT 0", "-f", "csv").stdout_bytes == b'"who"\r\n'


def test_csv_keeps_ordinary_text_and_on_request_formulas(sql):
    query = "SELECT '+47 22 55 01 00' a, '@ada' b, '-' c, '=1' d"
    assert sql(query, "-f", "csv").stdout.splitlines()[1] == '"+47 22 55 01 00","@ada","-","\'=1"'
    assert sql(query, "-f", "csv", "--no-escape-formulas").stdout.splitlines()[1].endswith(',"=1"')


@pytest.mark.parametrize("arguments", ["a.xlsx", "a.csv.gz", "a.tsv", "a.parquet -f csv", "a.csv --json"])
def test_no_file_gets_another_format_than_its_suffix_says(sql, tmp_path, arguments):
    name, *options = arguments.split()
    sql("SELECT 1", "-o", tmp_path / name, *options, code=2)
    assert not (tmp_path / name).exists()


def test_json_is_valid_and_exact(sql):
    assert sql("SELECT 'nan'::DOUBLE a, 12345678901234567890.12 a, 1e30 b, '' c", "--json").stdout == (
        '{"a":null,"a_":12345678901234567890.12,"b":1e+30,"c":""}\n'
    )


def test_a_file_is_replaced_only_by_a_whole_result(sql, tmp_path):
    path = tmp_path / "out.parquet"
    sql("SELECT sum(_offset + 9007199254740992) AS total FROM orders", "-o", path)
    sql("SELECT who::INT FROM orders", "-o", path, code=1)
    assert duckdb.read_parquet(str(path)).fetchall() == [(3 * 9007199254740992 + 1,)]
    assert list(tmp_path.iterdir()) == [path]


def test_a_limit_ends_the_reading_early_unless_all_records_count(cli, sql, monkeypatch):
    fill(cli, "long", [{"n": n, "pad": "x" * 900} for n in range(3000)])
    read, add = [], TopicSpool.add
    monkeypatch.setattr(TopicSpool, "add", lambda spool, at, rows: read.extend(rows) or add(spool, at, rows))
    assert sql.column("SELECT n FROM long WHERE n > 5 LIMIT 2") == [6, 7]
    assert len(read) < 3000
    assert sql.column("SELECT max(n) FROM long LIMIT 1") == [2999]
    assert sql.column("SELECT wavg(n, 1) FROM long LIMIT 1") == [1499.5]


def test_a_filter_follows_new_records_and_waits_for_its_fields(cli, sql, monkeypatch):
    fill(cli, "live", [{"n": 100}])
    waves, poll = [[{"n": 1}], [{"n": 20, "m": 1}, {"n": 2}], [{"n": 30}, {"n": 40}]], PollLoop.poll
    monkeypatch.setattr(
        PollLoop, "poll", lambda loop: (waves and fill(cli, "live", waves.pop(0)), poll(loop))[1]
    )
    result = sql("SELECT n, m FROM live WHERE n > 10 LIMIT 2", "--follow", "-f", "csv")
    assert result.stdout.split() == ['"n","m"', "20,1", "30,"]
    assert "waiting for a record with every field" in result.stderr
    assert sql.column("SELECT n FROM live LIMIT 2", "--follow", "--from-beginning") == [100, 1]


def test_ctrl_c_ends_an_endless_query(cli):
    # In a process of its own, which can be killed if it does not hear.
    script = """if True:
        import signal, threading
        from rafka.cli import main
        from rafka.sql import results
        ctrl_c, wait = threading.Timer(0.1, signal.raise_signal, [signal.SIGINT]), results.wait  # in its own thread
        def first_wait(*arguments):
            results.wait = wait
            ctrl_c.start()
            return wait(*arguments)
        results.wait = first_wait
        main.main()"""
    query = "SELECT sum(i % 7) FROM range(1000000000000000) t(i)"
    command = [sys.executable, "-c", script, "sql", query, "-b", cli.bootstrap]
    done = subprocess.run(command, capture_output=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (130, b"")


def test_records_of_a_registry_have_the_types_of_their_schema(cli, sql):
    fields = [
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
    ]
    with served(registry_app(ClusterAccess(cli.bootstrap))) as client:
        serde = SchemaRegistry(str(client.base_url)).avro(
            {"type": "record", "name": "Sale", "fields": fields}
        )
        data = serde.encoder("sales")({"at": datetime(2026, 5, 1, tzinfo=UTC), "price": Decimal("0.10")})
        fill(cli, "sales", [data] * 3)
        query = 'SELECT sum(price)::VARCHAR, max(month("at")) FROM sales'
        assert sql.column(query, "--registry", client.base_url) == ["0.30", 5]
    assert "3 values with a schema id and no columns: give --registry" in sql(query, code=1).stderr


def test_bytes_and_times_are_read_as_text_on_request(cli, sql):
    avro = {"type": "record", "name": "Raw", "fields": [{"name": "b", "type": ["null", "bytes"]}]}
    dated = {"type": "object", "properties": {"seen": {"type": "string", "format": "date-time"}}}
    with served(registry_app(ClusterAccess(cli.bootstrap))) as client:
        for topic, kind, schema, body in [
            ("raw", "AVRO", avro, b"\2\4hi"),
            ("dated", "JSON", dated, b'{"seen":"2026-05-01T10:00:00+02:00"}'),
        ]:
            added = client.post(
                f"/subjects/{topic}-value/versions", json={"schemaType": kind, "schema": json.dumps(schema)}
            )
            fill(cli, topic, [b"\0" + added.json()["id"].to_bytes(4) + body])
        registry = "--registry", client.base_url
        assert "--as-text bytes" in sql("SELECT upper(b) FROM raw", *registry, code=1).stderr
        assert sql.column("SELECT upper(b) FROM raw", *registry, "--as-text", "bytes") == ["AGK="]
        assert sql.column("SELECT seen[12:] FROM dated", *registry, "--as-text", "times") == [
            "10:00:00+02:00"
        ]


def test_a_field_of_mixed_scalars_can_be_declared_as_json(cli, sql):
    fill(cli, "scalars", [{"x": 1}, {"x": "1"}])
    types = sql.column("SELECT json_type(x) FROM scalars ORDER BY _offset", "--column", "x=JSON")
    assert types == ["UBIGINT", "VARCHAR"]


def test_a_protobuf_time_keeps_its_nanoseconds_for_a_type_that_holds_them(cli, sql):
    proto = """syntax = "proto3"; import "google/protobuf/timestamp.proto";
        message M { google.protobuf.Timestamp t = 1; }"""
    times = ["2026-05-01T00:00:00.123456789Z", "2026-05-01T00:00:01Z"]
    with served(registry_app(ClusterAccess(cli.bootstrap))) as client:
        encode = SchemaRegistry(str(client.base_url)).protobuf(proto).encoder("fine")
        fill(cli, "fine", [encode({"t": time}) for time in times])
        registry = "--registry", client.base_url
        assert sql.column("SELECT epoch_ms(t) % 10000 FROM fine ORDER BY 1", *registry) == [123, 1000]
        query = "SELECT t::VARCHAR FROM fine ORDER BY 1 LIMIT 1"
        exact = sql.column(query, *registry, "--column", "t=TIMESTAMPTZ_NS")
        assert exact == ["2026-05-01 00:00:00.123456789+00"]


def test_headers_may_name_the_schemas(cli, sql):
    fill(cli, "headed", [])
    record = {"type": "record", "name": "Headed", "fields": [{"name": "n", "type": "int"}]}
    with served(registry_app(ClusterAccess(cli.bootstrap))) as client, Producer(cli.bootstrap) as producer:
        headers = []
        for side, schema in (("key", "long"), ("value", record)):
            added = client.post(f"/subjects/headed-{side}/versions", json={"schema": json.dumps(schema)})
            headers.append((f"__{side}_schema_id", b"\1" + UUID(added.json()["guid"]).bytes))
        producer.send("headed", b"\x0e", key=b"\x02", headers=headers)
        assert sql.column("SELECT _key, n FROM headed", "--registry", client.base_url) == ["1", 7]


@pytest.mark.parametrize(
    ("words", "code", "advice"),
    [
        (["FROM order_s"], 1, "did you mean orders?"),
        (["SELECT amonut FROM orders"], 1, '"amount"'),
        (["FROM my-lines.v1"], 1, 'double quotes: "my-lines.v1"'),
        (["SHOW TABLES"], 1, "rafka topic list"),
        (["DROP TABLE orders"], 1, "give one SELECT"),
        (["SELECT 1; SELECT 2"], 1, "give one SELECT"),
        ([""], 1, "give one SELECT"),
        (["SELECT count(*) FROM orders", "--follow"], 2, "use rafka.streams"),
        (["FROM orders ORDER BY 1", "--follow"], 2, "use rafka.streams"),
        (["FROM orders", "--follow", "--until", "1h"], 2, "no --follow"),
        (["FROM orders", "-f", "parquet"], 2, "give --output"),
        (["FROM orders", "--memory", "1"], 2, "at least 250MB"),
        (["FROM orders", "-p", "7"], 1, "has no partition 7"),
    ],
)
def test_a_mistake_is_refused_with_advice(sql, words, code, advice):
    assert advice in sql(*words, code=code).stderr


def test_a_query_may_end_with_a_comment_behind_its_semicolon(sql):
    assert sql.rows("SELECT 'é;' AS a FROM orders LIMIT 1; -- done;\n") == [{"a": "é;"}]


def test_a_fraction_is_a_json_number(sql):
    assert sql.rows("SELECT 0.5::DECIMAL(1, 1) AS a, -0.25::DECIMAL(2, 2) AS b") == [{"a": 0.5, "b": -0.25}]


def test_a_field_that_has_been_only_null_is_compared_with_anything(cli, sql):
    fill(cli, "nulls", [{"discount": None}])
    assert sql.rows("SELECT discount FROM nulls WHERE discount > 10") == []


def test_maps_inside_maps_do_not_become_thousands_of_columns(cli, sql):
    fill(cli, "grid", [{"cells": {f"x{x}": {f"y{y}": y for y in range(100)}}} for x in range(100)])
    assert sql.rows("SELECT count(cells) AS n FROM grid", "--memory", "250MB") == [{"n": 100}]


def test_an_object_is_read_or_counted(cli, sql):
    fill(
        cli,
        "floats",
        [*({"n": 1, "t": t} for t in (1.5, float("nan"), float("-inf"))), b'{"n": 1,', b'{"t": 1e999}'],
    )
    result = sql("SELECT sum(n) AS n, list(t::VARCHAR ORDER BY _offset) AS t FROM floats", "--json", code=3)
    assert json.loads(result.stdout) == {"n": 3, "t": ["1.5", "nan", "-inf", None, "inf"]}
    assert "floats has 1 object that cannot be read as JSON" in result.stderr


def test_a_column_keeps_its_type_under_a_running_query(cli, sql, monkeypatch):
    fill(cli, "names", [{"c": "ann", "n": 1}])
    waves, poll = [[{"c": 7, "n": "x"}], [{"c": {"a": 1}}], [{"c": "anna", "n": 2}]], PollLoop.poll
    monkeypatch.setattr(
        PollLoop, "poll", lambda loop: (waves and fill(cli, "names", waves.pop(0)), poll(loop))[1]
    )
    result = sql("SELECT c FROM names WHERE c LIKE 'a%' LIMIT 1", "--follow", "--json")
    assert result.stdout == '{"c":"anna"}\n'
    assert sql.column("SELECT count(*) FROM names WHERE n = 'x'") == [1]


def test_the_output_has_all_digits(sql, tmp_path):
    moment = "SELECT '2026-01-01 00:00:00.123456Z'::TIMESTAMPTZ"
    assert sql.column(moment) == ["2026-01-01T00:00:00.123456Z"]
    sql("SELECT {a: [9223372036854775809]} AS s", "-o", tmp_path / "s.parquet")
    assert duckdb.read_parquet(str(tmp_path / "s.parquet")).fetchall() == [({"a": [2**63 + 1]},)]


def test_the_bounds_do_not_decide_which_columns_there_are(cli, sql):
    fill(cli, "logs", [{"code": 5}, {"s": {"a": None}}])
    assert sql.column("SELECT count(code), sum(s.a), count(*) FROM logs", "--from-offset", 1) == [0, None, 1]


def test_the_latest_row_of_each_key_with_formats_and_types(cli, sql):
    fill(cli, "prices", [])
    with Producer(cli.bootstrap) as producer:
        for key, value in [
            (-1, b'{"p": 1}'),
            (2, b'{"p": 2}'),
            (-1, b'{"p": 12345678901234567.89}'),
            (2, None),
        ]:
            producer.send("prices", value, key=key.to_bytes(8, signed=True))
    options = "--key-format", "prices=int64", "--column", "p=DECIMAL(20,2)", "--json"
    assert (
        sql("SELECT _key, prices.p FROM latest(prices)", *options).stdout
        == '{"_key":-1,"p":12345678901234567.89}\n'
    )


def test_a_schemas_bytes_nanoseconds_and_null_fields_keep_their_types(cli, sql):
    types = {"b": "bytes", "ns": {"type": "long", "logicalType": "timestamp-nanos"}, "n": ["null", "long"]}
    schema = {
        "type": "record",
        "name": "R",
        "fields": [{"name": name, "type": one} for name, one in types.items()],
    }
    with served(registry_app(ClusterAccess(cli.bootstrap))) as client:
        write = SchemaRegistry(str(client.base_url)).avro(schema).encoder("typed")
        fill(cli, "typed", [write({"b": b"\xff\\a", "ns": 1_000_000_001, "n": None})])
        found = sql.column("SELECT hex(b), ns, typeof(n) FROM typed", "--registry", client.base_url)
    assert found == ["FF5C61", "1970-01-01T00:00:01.000000001Z", "BIGINT"]


@pytest.fixture(scope="module")
def amounts(cli):
    header = ("rafka.table", b'{"columns":{"id":"int64","total":"decimal(9,2)","tax":"decimal(9,2)"}}')
    with Producer(cli.bootstrap) as producer:
        for number in range(10_000):
            producer.enqueue("amounts", b'{"id":%d,"total":"9.50","tax":"1.00"}' % number, headers=[header])
        producer.flush()


@pytest.mark.usefixtures("amounts")
@pytest.mark.parametrize("options", [[], ["--follow", "--from-beginning"]])
def test_a_query_that_needs_text_only_for_its_last_row_fails_and_names_the_cast(sql, options):
    query = "SELECT id, CASE WHEN id = 9999 THEN 'n/a' ELSE {} END FROM amounts LIMIT 10000"
    assert "write total::VARCHAR" in sql(query.format("total"), "--format", "csv", *options, code=1).stderr
    _, *rows = csv.reader(
        io.StringIO(sql(query.format("total::VARCHAR"), "--format", "csv", *options).stdout)
    )
    assert rows[-2:] == [["9998", "9.50"], ["9999", "n/a"]]


@pytest.mark.usefixtures("amounts")
def test_an_error_that_text_does_not_cure_is_reported(sql):
    error = sql("SELECT total, ('x' || id)::INT FROM amounts", code=1).stderr
    assert "Could not convert" in error
    assert "as text" not in error


@pytest.mark.parametrize(
    ("query", "answer"),
    [
        *(
            (f"SELECT ({expression})::VARCHAR FROM tariffs", ["1.005"])
            for expression in (
                "coalesce(nullif(price, price), rate)",
                "CASE WHEN price < 0 THEN price ELSE rate END",
                "if(price < 0, price, rate)",
                "least(price, 1.005)",
                "[price, rate][2]",
                "lag(price, 1, rate) OVER ()",
                "rate % price",
                "least(sum(price), max(rate))",
            )
        ),
        (
            "SELECT x::VARCHAR FROM (SELECT price x FROM tariffs UNION SELECT rate FROM tariffs) ORDER BY 1",
            ["1.005", "2.500"],
        ),
        ("SELECT x FROM (SELECT * FROM (SELECT price x FROM tariffs) UNION SELECT rate FROM tariffs)", None),
    ],
)
def test_a_wide_decimal_rounds_no_alternative_to_its_own_places(cli, sql, query, answer):
    if "tariffs" not in cli("topic list --names").stdout.split():
        fill(cli, "tariffs", [b'{"price": 2.5, "rate": 1.005}'])
    types = "--column", "price=DECIMAL(38,1)", "--column", "rate=DECIMAL(38,3)"
    if answer:
        assert sql.column(query, *types) == answer
    else:
        assert "cast all of them to one type" in sql(query, *types, code=1).stderr
