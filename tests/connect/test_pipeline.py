"""Pipeline files: their mistakes, their secrets and their transforms."""

import sys
from decimal import Decimal
from pathlib import Path

import pytest

from rafka.connect import ConnectRecord, FatalError, RejectedRecord, to_bytes
from rafka.connect.catalogue import BUILT_IN, find_connector, settings_class
from rafka.connect.pipeline.file import PipelineError, load_pipeline
from rafka.connect.pipeline.reference import settings_of_type
from rafka.connect.records import from_json
from tests.connect.pipeline_files import ENDS, parsed, transformed


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (ENDS.replace("[sink]", "[snik]"), "4: snik: there is no such setting; did you mean sink?"),
        (ENDS + "partitons = 3", "7: sink.partitons: there is no such setting; did you mean partitions?"),
        (ENDS + 'partitions = "3"', "7: sink.partitions: expected a whole number"),
        (ENDS + "partitions = true", "7: sink.partitions: expected a whole number"),
        (ENDS + 'format = "JSON"', "7: sink.format: there is no such choice; did you mean json?"),
        (
            ENDS.replace('"topic"', '"postgress"', 1),
            "2: source.type: there is no source of this type; did you mean postgres?",
        ),
        (ENDS.replace('topic = "in"', ""), "1: source.topic: this setting is required"),
        (ENDS.replace('"out"', "“out”"), '6: this is not TOML: invalid value; text needs "straight quotes"'),
        (ENDS.replace("type", "Typ", 1), "2: source.Typ: there is no such setting; did you mean type?"),
        (
            ENDS.replace('"topic"', '"CSV"', 1),
            "2: source.type: there is no source of this type; did you mean file?",
        ),
        (ENDS + 'dead_letters = "x"', "7: sink.dead_letters: this setting belongs above the first table"),
        (ENDS + r'path = "C:\data"', "7: this is not TOML: unescaped '\\' in a string; a backslash stays"),
        (
            'source = { type = "topic", topic = "in" }\nsink = { type = "sqlite", path = "a", table = "{tpoic}" }',
            "2: sink.table: only {topic} can be filled in",
        ),
        ('memory = "1MB"\n' + ENDS, '1: memory: a connector needs at least "64MiB"'),
        ('dead_letters = "in"\n' + ENDS, "1: dead_letters: the pipeline would read its own"),
        (
            ENDS
            + '[[transform]]\ntype = "set"\nfields.a = """\n[[transform]] # "\n"""\nfields.b = [\n"]", # [\n]\n'
            '[[transform]]\ntype = "cast"\n[transform.fields]\n"a.b" = "int"\nc = "flaot"',
            "19: transform.fields.c: there is no such choice; did you mean float?",
        ),
        (
            ENDS + '[transform]\ntype = "fliter"',
            "7: transform.type: there is no such transform; did you mean filter?",
        ),
        (
            ENDS + '[[transform]]\ntype = "python"\nfunction = "json:laods"',
            "9: transform.function: json has no laods; did you mean loads?",
        ),
    ],
)
def test_a_mistake_names_its_line_and_the_nearest_right_word(text, message):
    with pytest.raises(PipelineError) as raised:
        parsed(text)
    assert str(raised.value).startswith(f"p.toml:{message}")


def test_a_file_may_be_saved_on_windows(tmp_path):
    (tmp_path / "p.toml").write_bytes(ENDS.replace("\n", "\r\n").encode("utf-8-sig"))
    assert load_pipeline(tmp_path / "p.toml").tasks[0].writes.topic == "out"


def test_secrets_come_from_outside_and_never_show(tmp_path, monkeypatch):
    mask = ENDS + '[[transform]]\ntype = "mask"\nfields = "a"\nhash_key = '
    for wrong, message in [
        ('"s3 cr@t"', "does not belong in the file"),
        ('{ env = "NO_SUCH" }', "NO_SUCH is not set"),
    ]:
        with pytest.raises(PipelineError, match=message) as raised:
            parsed(mask + wrong)
        assert "s3 cr@t" not in str(raised.value)
    monkeypatch.setenv("KEY", "s3 cr@t")
    (tmp_path / "key").write_bytes(b"\xef\xbb\xbfs3 cr@t\r\n")
    for reference in ('{ env = "KEY" }', '{ file = "key" }'):
        (task,) = parsed(mask + reference, tmp_path).tasks
        assert task.transforms[0].hash_key.reveal() == "s3 cr@t"
        assert task.scrub("s3 cr@t at //me:s3%20cr%40t@host") == "[hidden] at //me:[hidden]@host"
        assert "cr@t" not in repr(task.transforms)


@pytest.mark.parametrize("kind", ["postgres", "mysql"])
def test_a_url_in_place_of_a_host_is_refused_without_showing_its_password(kind):
    sink = f'type = "{kind}"\nhost = "{kind}://me:s3cret@db/shop"\ndatabase = "shop"\nuser = "me"'
    with pytest.raises(PipelineError, match=r":6: sink\.host: expected a name") as raised:
        parsed(ENDS.replace('type = "topic"\ntopic = "out"', sink))
    assert "s3cret" not in str(raised.value)


def test_two_connectors_are_linked_by_a_topic_behind_the_transforms():
    source, sink = parsed(
        'source = { type = "file", path = "a.csv" }\nsink = { type = "sqlite", path = "a.db" }\n'
        'transform = [{ type = "route", topic = "people" }]'
    ).tasks
    encoded = source.encoder()(*source.transformed(ConnectRecord({"a": 1})))
    assert (encoded.topic, sink.reads.topic, sink.transforms) == (
        "connect-p-records",
        ("connect-p-records",),
        (),
    )
    assert encoded.headers == (("rafka.connect.topic", b"people"),)


@pytest.mark.parametrize(
    "row", [row for row in BUILT_IN if row.target and not row.extra], ids=lambda row: row.target
)
def test_the_catalogue_leads_to_connectors_with_settings(row):
    assert settings_class(find_connector(row.name, row.role, Path()))
    assert any(role == row.role and meaning for role, _, _, meaning in settings_of_type(row.name))


def test_a_connector_is_found_by_its_entry_point(tmp_path, monkeypatch):
    info = tmp_path / "mine-1.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Name: mine\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[rafka.sources]\ncount = tests.connect.support:Count\n")
    monkeypatch.syspath_prepend(tmp_path)
    (task,) = parsed(ENDS.replace('"topic"\ntopic = "in"', '"count"\nup_to = 5')).tasks
    assert task.settings.up_to == 5


CAPTURE = 'type = "postgres", database = "d", user = "u", tables = '


def masking(source, only, earlier=""):
    mask = f'{{ type = "mask", fields = ["email"], only = {only} }}'
    return parsed(
        f'name = "p"\nsource = {{ {source} }}\nsink = {{ type = "topic" }}\ntransform = [{earlier}{mask}]'
    )


@pytest.mark.parametrize(
    ("source", "right", "wrong"),
    [
        ('type = "topic", topic = ["users", "orders"]', "use*", "user"),
        ('type = "file", path = "users.csv"', "p", "users"),
        (CAPTURE + '["public.users", "shop.orders"]', "users", "public.users"),
        (CAPTURE + '["public.users", "shop.orders"]', "shop.*", "orders"),
        ('type = "sqlite", path = "a.db", table = "my users"', "my_users", "users"),
        ('type = "redis", streams = ["shop:users"]', "shop.users", "shop:users"),
        ('type = "http", listen = "127.0.0.1:0"', "p", "users"),
    ],
)
def test_a_transform_that_is_limited_to_a_name_which_no_record_has_is_refused(source, right, wrong):
    masking(source, [right])
    with pytest.raises(PipelineError, match=f"transform.only: no record is named {wrong}"):
        masking(source, [right, wrong])


TWO_TOPICS = 'type = "topic", topic = ["users", "orders"]'


@pytest.mark.parametrize(
    ("source", "earlier", "right", "wrong"),
    [
        (TWO_TOPICS, '{ type = "route", topic = "eu-{topic}", only = "users" },', "eu-users", "users"),
        (TWO_TOPICS, '{ type = "route", topic = "eu-{topic}", only = "users" },', "orders", "eu-orders"),
        (TWO_TOPICS, '{ type = "route", topic = "{topic}-{kind}" },', "users-*", "users-vip"),
        (TWO_TOPICS, '{ type = "python", function = "copy:copy" },', "users", "usres"),
        (CAPTURE + '["outbox"], format = "outbox"', "", "outbox.event.*", "outbox.event.usre"),
        ('type = "tests.connect.support:Count", up_to = 1', "", "*", "usres"),
    ],
)
def test_a_mask_is_never_limited_to_a_name_that_cannot_be_confirmed(source, earlier, right, wrong):
    masking(source, [right], earlier)
    with pytest.raises(PipelineError, match=rf"transform\.only: .*{wrong}"):
        masking(source, [wrong], earlier)


def test_a_transform_that_hides_nothing_may_be_limited_to_a_name_from_the_data():
    route = '{ type = "route", topic = "{kind}" }, { type = "set", fields = { a = 1 }, only = "vip" },'
    (task,) = masking(TWO_TOPICS, ["*"], route).tasks
    (record,) = task.transformed(ConnectRecord({"kind": "vip", "email": "a@b"}, topic="users"))
    assert record.value == {"kind": "vip", "email": "***", "a": 1}


def test_a_limited_transform_leaves_the_other_topics_alone():
    (task,) = masking('type = "topic", topic = ["users", "orders"]', ["use*"]).tasks
    results = [task.transformed(ConnectRecord({"email": "a@b"}, topic=name)) for name in ("users", "orders")]
    assert [record.value["email"] for (record,) in results] == ["***", "a@b"]


ROW = {"id": "7", "total": "12.50", "to": {"mail": "a@b", "city": "Oslo"}}


@pytest.mark.parametrize(
    ("table", "results"),
    [
        ('type = "filter"\nfield = "id"\nequals = 7', [ROW]),
        ('type = "filter"\nfield = "total"\nabove = 12.5', []),
        ('type = "filter"\nfield = "total"\nabove = 12\nbelow = 13', [ROW]),
        ('type = "filter"\nfield = "to.city"\none_of = ["Oslo"]\ndrop = true', []),
        ('type = "filter"\nfield = "to.zip"\nexists = false', [ROW]),
        ('type = "select"\nfields = ["to.city", "id", "none"]', [{"city": "Oslo", "id": "7"}]),
        ('type = "select"\nwithout = ["to.mail", "total"]', [{"id": "7", "to": {"city": "Oslo"}}]),
        ('type = "rename"\nfields = { id = "total", total = "id" }', [ROW | {"id": "12.50", "total": "7"}]),
        ('type = "set"\nfields = { shop = 1 }', [ROW | {"shop": 1}]),
        ('type = "mask"\nfields = "to.mail"', [ROW | {"to": {"mail": "***", "city": "Oslo"}}]),
        (
            'type = "cast"\nfields = { id = "int", total = "decimal" }',
            [ROW | {"id": 7, "total": Decimal("12.50")}],
        ),
    ],
)
def test_a_transform_works_on_fields_and_on_json_and_lets_tombstones_pass(table, results):
    before = to_bytes(ROW)
    assert [one.value for one in transformed(table, ROW)] == results
    assert [from_json(to_bytes(one.value)) for one in transformed(table, before)] == from_json(
        to_bytes(results)
    )
    assert to_bytes(ROW) == before
    assert transformed(table, None, "k") == [ConnectRecord(None, "k", "in")]


def test_a_filter_can_delete_the_row_that_stops_matching():
    table = 'type = "filter"\nfield = "id"\nequals = 8\nold_rows = '
    assert transformed(table + '"keep"', ROW, "k") == []
    assert transformed(table + '"delete"', ROW, "k") == [ConnectRecord(None, "k", "in")]
    assert transformed(table + '"delete"', {"id": 8}, "k") == [ConnectRecord({"id": 8}, "k", "in")]
    with pytest.raises(RejectedRecord, match="put the transform key before the filter"):
        transformed(table + '"delete"', ROW)


def test_keys_and_routes_follow_fields_also_for_tombstones():
    assert transformed('type = "key"\nfield = "id"', ROW)[0].key == "7"
    assert transformed('type = "key"\nfields = ["id"]', None, {"id": 7, "x": 1})[0].key == {"id": 7}
    assert transformed('type = "rename"\nfields.id = "n"', None, {"id": 7})[0].key == {"n": 7}
    assert transformed('type = "route"\ntopic = "{topic}.{to.city}"', ROW)[0].topic == "in.Oslo"
    envelope = {"schema": {}, "payload": {"op": "d", "before": ROW, "after": None}}
    assert transformed('type = "unwrap"', envelope)[0].value is None


@pytest.mark.parametrize(
    ("table", "reason"),
    [
        ('type = "mask"\nfields = "totl"', "no field totl to mask; did you mean total"),
        ('type = "cast"\nfields.total = "int"', "total cannot become int"),
        ('type = "cast"\nfields.total = "float"\ndecimal_mark = ","', "see decimal_mark"),
        ('type = "route"\ntopic = "{zip}"', "no field zip"),
    ],
)
def test_a_transform_rejects_what_it_would_have_to_guess(table, reason):
    with pytest.raises(RejectedRecord, match=reason):
        transformed(table, ROW)


def test_a_masked_key_needs_a_hash(monkeypatch):
    with pytest.raises(FatalError, match="hash_key"):
        transformed('type = "mask"\nfields = "id"', ROW, {"id": "7"})
    monkeypatch.setenv("KEY", "k")
    (one,) = transformed('type = "mask"\nfields = "id"\nhash_key.env = "KEY"', ROW, {"id": "7"})
    assert one.key["id"] == one.value["id"] != "7"
    assert (
        transformed('type = "mask"\nfields = "id"\nhash_key.env = "KEY"', ROW, b"7")[0].key == one.key["id"]
    )


def test_a_python_function_may_split_drop_and_fail(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.path", list(sys.path))
    (tmp_path / "f.py").write_text("def f(record):\n    return [{'n': n} for n in range(record.value['n'])]")
    table = 'type = "python"\nfunction = "f.py:f"'
    assert [one.value for one in transformed(table, b'{"n": 2}', folder=tmp_path)] == [{"n": 0}, {"n": 1}]
    assert transformed(table, {"n": 0}, folder=tmp_path) == []
    with pytest.raises(RejectedRecord, match="raised KeyError"):
        transformed(table, {}, folder=tmp_path)


def test_a_route_begins_at_the_pipelines_name_and_cannot_reach_positions():
    (task,) = parsed(
        ENDS.replace('"out"', '"{topic}"') + '[[transform]]\ntype = "route"\ntopic = "{a}{topic}{b}"'
    ).tasks
    assert task.encoder()(*task.transformed(ConnectRecord({"a": "x.", "b": ".y"}))).topic == "x.p.y"
    for a, b, reason in [("connect-", "-offsets", "own state"), ("../", "", "cannot be its topic")]:
        with pytest.raises(RejectedRecord, match=reason):
            task.encoder()(*task.transformed(ConnectRecord({"a": a, "b": b})))


def test_numbers_keep_their_digits():
    data = b'{"a":[0.1,12345678901234567890.123456789],"b":123456789012345678901234567890}'
    assert to_bytes(from_json(data)) == data
