"""Browsing, producing and redriving records."""

import csv
import json

import msgpack
import pytest

from rafka.client import Admin, Producer
from rafka.serdes.schemas.errors import RegistryCode, RegistryError
from rafka.web.console.records import content
from tests.web.console.support import MARKUP, commit, console_of, reject_all

START_MS = 1_700_000_000_000


@pytest.fixture(scope="module")
def numbers(broker):
    broker.create_topic("numbers", 2, retention_ms=-1)
    with Producer(broker.bootstrap, compression_type="zstd", allow_loss=True) as producer:
        for n in range(120):
            producer.enqueue(
                "numbers", b"%d" % n, key=b"k%d" % (n % 40), partition=n % 2, timestamp=START_MS + n * 1000
            )
    return "/topics/numbers"


@pytest.mark.parametrize(
    ("query", "wanted"),
    [
        ({}, range(119, -1, -1)),
        ({"from": "oldest"}, range(120)),
        ({"from": "offset", "position": "55", "partition": "1"}, range(111, 120, 2)),
        ({"from": "offset", "position": "1,000"}, []),
        ({"from": "time", "position": "2023-11-14 22:15:00"}, range(100, 120)),
        ({"from": "time", "position": "15m"}, []),
        ({"key": "k1"}, [81, 41, 1]),
        ({"filter": "value < 6 and partition == 0"}, [4, 2, 0]),
    ],
)
def test_pages_and_the_download_have_the_records_of_a_query(console, numbers, query, wanted):
    page = console.go(numbers, **query)
    lines = console.client.get(page.links["Download"]).text.splitlines()
    assert sorted(int(json.loads(line)["value"]) for line in lines) == sorted(wanted)
    values = page.values
    while link := page.links.get("Load more") or page.links.get("Search further"):
        values += (page := page.go(link)).values
    assert list(map(int, values)) == list(wanted)


@pytest.mark.parametrize(
    ("query", "problem"),
    [
        ({"partition": "2"}, "from 0 to 1"),
        ({"from": "offset", "position": "9" * 19}, "whole number"),
        ({"from": "time", "position": MARKUP}, "neither a time"),
        ({"filter": "$.a =="}, "The filter needs"),
        ({"rest": "0.1"}, "damaged"),
    ],
)
def test_a_mistake_is_shown_below_the_form(console, numbers, query, problem):
    page = console.go(numbers, **query)
    assert problem in page.text
    assert "Show" in page.forms


@pytest.mark.parametrize(("start", "position"), [("offset", "3"), ("time", "2023-11-14 22:13:26")])
def test_the_records_before_a_position_are_a_click_away(console, numbers, start, position):
    page = console.go(numbers, **{"from": start, "position": position})
    assert page.values[0] == "6"
    assert page.click("Earlier records").values == list("543210")
    assert "Earlier records" not in console.go(numbers, **{"from": "oldest"}).links


def test_spaces_at_the_ends_of_a_key_show_and_a_pair_is_searched_as_text(broker, console, topic):
    broker.produce(topic, ("Oslo ", "id=1&key=abc"), ("abc", " x"), partition=0)
    path = f"/topics/{topic}"
    assert [row[3:] for row in console.go(path).rows] == [["abc", "␣x"], ["Oslo␣", "id=1&key=abc"]]
    assert "begins or ends with a space" in console.go(path, key="abc ").text
    assert console.go(path, filter="key=abc").values == ["id=1&key=abc"]
    assert console.go(path, filter="key == abc").values == ["␣x"]
    assert "To compare, write ==" in console.go(path, filter="key=Oslo").text
    assert ["␣x"] in console.go(f"/views/{topic}").rows


def test_the_tail_has_only_new_records_and_counts_those_that_it_skips(broker, console, topic):
    broker.produce(topic, "old")
    page = console.go(f"/topics/{topic}")
    broker.produce(topic, "new")
    assert (page := page.go(page.attributes["data-tail"])).values == ["new"]
    broker.produce(topic, *["x"] * 60)
    assert (page := page.go(page.attributes["data-tail"])).values == ["x"] * 50 + [
        "10 offsets skipped to keep up: show them"
    ]
    assert (page.attributes["data-total"], page.click("show them").values) == ("62 records", ["x"] * 10)
    assert page.go(page.attributes["data-tail"]).values == []


def test_contents_stay_text_and_copies_are_exact(broker, console, topic):
    values = [MARKUP, json.dumps({MARKUP: "\ud800"}), b"\xff\0", "\na\nb", "a\r\nb", "", None]
    broker.produce(topic, *values, key=MARKUP, headers={"<marquee>": MARKUP}, partition=1)
    assert MARKUP in console.go(f"/topics/{topic}", filter=MARKUP[3:]).values
    for original in broker.records(topic, details=True):
        page = console.go(f"/topics/{topic}/1/{original.offset}")
        assert console.client.get(page.links["Download value"]).content == (original.value or b"")
        assert "Wrote offset" in page.press("Produce again").press("Produce again").text
        assert "Wrote offset" in page.click("Edit a copy").press("Send record").text
        for copy in broker.records(topic, details=True)[-2:]:
            assert (copy.key, copy.value, copy.headers) == (original.key, original.value, original.headers)
    assert console.go(f"/topics/{topic}/1/999").status == console.go(f"/topics/{topic}/5/0").status == 404


def test_a_refused_record_stays_in_the_form(broker, console, topic):
    page = console.go(f"/topics/{topic}/produce").press("Send record", value="{oops", value_encoding="json")
    assert "not valid JSON" in page.text
    assert page.forms["Send record"][1]["value"] == "{oops"
    assert page.press("Send record", value="x" * 1_100_000, value_encoding="text").status == 400
    page.press("Send record", value='{"a": 1}', value_encoding="msgpack")
    assert broker.records(topic) == [(None, msgpack.packb({"a": 1}))]


@pytest.mark.parametrize(
    ("name", "data", "charset"),
    [
        ("a.CSV", "ID;city\r\n7;Köln\r\n".encode("utf-16"), "utf-16"),
        ("b.csv", "ID,city\r7,Köln".encode("cp1252"), "cp1252"),
        ("c.jsonl", '\ufeff{"ID": "7", "city": "Köln"}\r\n\r\n'.encode(), "default"),
        ("d.json", '[\n{"ID": "7",\n"city": "Köln"}]'.encode(), "default"),
        ("e.txt", '[ {"ID": "7", "city": "Köln"}]'.encode(), "default"),
    ],
    ids=range(5),
)
def test_files_are_read_as_people_save_them(broker, console, topic, name, data, charset):
    console.go(f"/topics/{topic}/produce").upload(file=(name, data), key_field="ID", charset=charset)
    assert broker.records(topic) == [(b"7", '{"ID":"7","city":"Köln"}'.encode())]


def test_a_mistake_in_a_file_sends_nothing(broker, console, topic):
    form = console.go(f"/topics/{topic}/produce")
    assert "Line 3: invalid JSON" in form.upload(file=("a.jsonl", b"{}\n{}\n{x}\n")).text
    assert "“Encoding” cp1252" in form.upload(file=("a.csv", b"a,b\n1,\xf6\n")).text
    assert "workbook" in form.upload(file=("a.xlsx", b"PK\3\4\0\0")).text
    assert "has no records" in form.upload(file=("a.csv", b"a,b\n")).text
    assert "Choose a file" in form.upload().text
    assert broker.records(topic) == []


def test_a_refused_file_keeps_the_choices_of_its_form(broker, console, topic):
    file = "sheet.txt", "ID\tcity\r\n7\tKöln\r\n".encode("cp1252")
    page = console.go(f"/topics/{topic}/produce").upload(file=file, key_field="ID", charset="cp1252")
    assert "may be a table" in page.text
    page.upload(file=file, kind="csv")
    assert broker.records(topic) == [(b"7", '{"ID":"7","city":"Köln"}'.encode())]


def test_a_download_can_be_produced_again(broker, console, topic):
    broker.produce(topic, (b"\xff", b"\0\xfe"), ("k", None), headers={"h=": b"\x80"}, partition=1)
    assert "lacks 1 header" in console.go(f"/topics/{topic}/1/0").click("Edit a copy").text
    data = console.client.get(f"/topics/{topic}/download").content
    assert "Sent 2 records" in console.go(f"/topics/{topic}/produce").upload(file=("x.jsonl", data)).text
    records = [
        (one.partition, one.timestamp, one.key, one.value, one.headers)
        for one in broker.records(topic, details=True)
    ]
    assert records[:2] == records[2:]


def test_no_page_filter_or_download_reveals_a_masked_field(broker, topic):
    broker.produce(topic, '{"user": {"email": "secret"}, "n": "public"}', headers={"Email": "secret"})
    with console_of(broker, masks=["test_*:user.email", "other:n"]) as console:
        for path in ("", "/tail", "/download", "/0/0", "/0/0/download"):
            text = console.client.get(f"/topics/{topic}{path}?format=hex").text
            assert ("public" in text, "secret" in text) == (True, False)
        for path in ("?", "/tail?", "/download?csv=on&"):
            text = console.client.get(f"/topics/{topic}{path}columns=user.email,user,n,headers.Email").text
            assert ("public" in text, "secret" in text) == (True, False)
        assert console.go(f"/topics/{topic}", filter="secr").rows == []
        assert console.go(f"/topics/{topic}/produce", partition=0, offset=0).status == 403


def test_a_large_record_is_masked_and_filtered_outside_the_servers_process(broker, topic, monkeypatch):
    broker.produce(topic, json.dumps({"email": "secret", "n": "public", "samples": [1.5] * 100_000}))
    monkeypatch.setattr(content, "_masked", None)  # a worker has its own
    with console_of(broker, masks=["email"]) as console:
        for path in ("", "/0/0", "/0/0/download"):
            text = console.client.get(f"/topics/{topic}{path}").text
            assert ("public" in text, "secret" in text) == (True, False)
        filters = "$.samples[-1] == 1.5", "$.samples[0] > 2", "secr"
        assert console.go(f"/topics/{topic}", columns="n,email").rows[0][-2:] == ["public", "•••••"]
        assert [len(console.go(f"/topics/{topic}", filter=one).rows) for one in filters] == [1, 0, 0]
        assert json.loads(console.client.get(f"/topics/{topic}/download").text)["key"] is None


def test_a_record_past_a_workers_limits_is_neither_revealed_nor_skipped(broker, topic, monkeypatch):
    async def overloaded(*_):
        raise RegistryError(RegistryCode.TOO_LARGE, "")

    broker.produce(topic, json.dumps({"email": "secret", "samples": [1.5] * 100_000}))
    monkeypatch.setattr(content, "in_worker", overloaded)
    with console_of(broker, masks=["email"]) as console:
        assert "secret" not in console.client.get(f"/topics/{topic}/0/0").text
        assert "search before or after it" in console.go(f"/topics/{topic}", filter="x").text
    with console_of(broker) as console:
        assert "Not decoded: the record needs over" in console.client.get(f"/topics/{topic}/0/0").text


def test_a_dead_letter_has_the_masks_of_its_origin(broker, topic):
    origin = {"topic": "payments", "partition": "0", "offset": "0", "exception.message": "bad: secret"}
    headers = {f"__connect.errors.{name}": text for name, text in origin.items()}
    broker.create_topic("payments")
    broker.produce(topic, '{"card": "secret", "n": "public"}', headers=headers, partition=0)
    broker.produce(topic, b"\xff", partition=0)
    with console_of(broker, masks=["payments:card"]) as console:
        paths = [f"/topics/{topic}{path}" for path in ("", "/download", "/0/0", "/0/0/download")]
        for path in (*paths, f"/dead-letters/{topic}"):
            text = console.client.get(path, params={"format": "hex", "decoded": "on"}).text
            assert ("public" in text, "secret" in text) == (True, False)
        assert console.go(f"/topics/{topic}", filter="secr").rows == []
        assert console.go(f"/topics/{topic}/produce", partition=0, offset=0).status == 403
        assert console.client.get(f"/topics/{topic}/0/1/download").content == b"\xff"


def test_the_letters_of_a_share_group_are_redriven_with_their_headers_and_only_once(broker, console, topic):
    broker.produce(topic, "a", "b", "c", key="k", headers={"h": "1"}, partition=1)
    reject_all(broker, topic, "workers", copies=False)
    assert ["workers", "share"] in [row[::4] for row in console.go("/groups").rows]
    queue = console.go("/dead-letters").click(f"dlq.{topic}")
    assert [row[2][-1] for row in queue.rows] == ["c", "b", "a"]
    assert console.go("/group", id="workers").click(f"Dead letters in dlq.{topic}").rows == queue.rows
    queue = queue.press("Redrive").press("Redrive letter")
    assert "2 waiting" in queue.text
    assert ["Redriven" in row[0] for row in queue.rows] == [True, False, False]
    assert "was redriven before" in queue.press("Redrive").text
    with Admin(broker.bootstrap) as admin:
        admin.delete_records({(topic, 1): 1})
    question = queue.press("Redrive all")
    assert question.rows == [[topic, "2"]]
    assert (
        "Redrove 1 letter. Skipped 1. The letter at offset 0 holds no copy"
        in question.press("Redrive all").text
    )
    assert "confirmed this once already" in question.press("Redrive all").text
    found = [(one.partition, one.value, one.headers) for one in broker.records(topic, details=True)[2:]]
    assert found == [(1, value, (("h", b"1"),)) for value in (b"c", b"b")]


def test_the_letters_of_connect_streams_and_spring_are_redriven(broker, console, topic):
    for prefix, number in (
        ("__connect.errors.", "1"),
        ("__streams.errors.", "1"),
        ("kafka_dlt-original-", b"\0\0\0\1"),
    ):
        origin = {f"{prefix}topic": topic, f"{prefix}partition": number, f"{prefix}offset": number}
        broker.produce("mixed.DLT", "v", headers={"own": "x", f"{prefix}message": MARKUP} | origin)
    broker.produce("mixed.DLT", "no origin")
    broker.produce("mixed.DLT", "bad origin", headers=origin | {f"{prefix}topic": MARKUP})
    question = console.go("/dead-letters").click("mixed.DLT").press("Redrive all")
    broker.produce("mixed.DLT", "later", headers=origin)
    assert "Redrove 3 letters. Skipped 2." in question.press("Redrive all").text
    assert [(one.value, one.headers) for one in broker.records(topic, details=True)] == [
        (b"v", (("own", b"x"),))
    ] * 3


def test_fields_become_columns_of_the_page_and_of_its_csv(broker, console):
    topic = "fields"
    broker.create_topic(topic, 2, retention_ms=-1)  # the record is old
    fields = f'"id": 9007199254740993, "d": -1.10, "to": {{"zip": "007"}}, {json.dumps(MARKUP)}: "=1+1"'
    broker.produce(topic, f"{{{fields}}}", key="Köln", headers={"h": "1"}, partition=0, timestamp=START_MS)
    page = console.go(f"/topics/{topic}")
    head, row = csv.reader(
        console.client.get(page.links["Download CSV"]).content.decode("utf-8-sig").splitlines()
    )
    assert dict(zip(head, row, strict=True)) == {
        "partition": "0",
        "offset": "0",
        "timestamp": "2023-11-14T22:13:20.000Z",
        "key": "Köln",
        "value": f"{{{fields}}}",
        "headers": '[["h","1"]]',
    }
    page = page.click("id").click("d").click("to.zip").click(f"$[{json.dumps(MARKUP)}]")
    assert page.rows[0][4:] == ["9007199254740993", "-1.10", "007", "=1+1"]
    _, row = csv.reader(console.client.get(page.links["Download CSV"]).text.splitlines())
    assert row[4:] == ["'9007199254740993", "-1.10", "'007", "'=1+1"]
    _, row = csv.reader(console.client.get(page.links["Download unescaped CSV"]).text.splitlines())
    assert row[4:] == ["9007199254740993", "-1.10", "007", "=1+1"]
    assert page.click("d").rows[0][4:] == ["9007199254740993", "007", "=1+1"]
    assert "The list of columns needs" in console.go(f"/topics/{topic}", columns="a b").text


def test_numbers_are_written_found_shown_and_copied(broker, console, topic):
    headers = "offset:int64=77\nraw:hex=80\nnone:null=\na:hex:text=b"
    fields = {"key_encoding": "int64", "value_encoding": "double", "partition": "0"}
    console.go(f"/topics/{topic}/produce").press(
        "Send record", key="123456", value="19.99", headers=headers, **fields
    )
    stored = ("offset", (77).to_bytes(8)), ("raw", b"\x80"), ("none", None), ("a:hex", b"b")
    (row,) = console.go(f"/topics/{topic}", key="123456", format="double", filter="value > 19").rows
    assert row[-2:] == ["int64 123456", "double 19.99"]
    page = console.go(f"/topics/{topic}/0/0", format="double")
    assert "offset int64 77" in page.text
    page.click("Edit a copy").press("Send record")
    assert [(one.key, one.value.hex(), one.headers) for one in broker.records(topic, details=True)] == [
        ((123456).to_bytes(8), "4033fd70a3d70a3d", stored)
    ] * 2


def test_a_copy_has_the_same_bytes_or_says_so(broker, console, topic):
    broker.produce(topic, (b"", msgpack.packb({"a": b"bytes"})), partition=0)
    form = console.go(f"/topics/{topic}/0/0").click("Edit a copy")
    assert "the value would not get the bytes of the original" in form.text
    form = form.click("Edit as hex")
    assert "would not get" not in form.text
    form.press("Send record")
    assert broker.records(topic) == [(b"", msgpack.packb({"a": b"bytes"}))] * 2
    assert (
        "would become"
        in form.press("Send record", value="[1234567890123456.78]", value_encoding="msgpack").text
    )


def test_the_records_of_the_coordinators_are_decoded(broker, console, topic):
    commit(broker, MARKUP, {(topic, 1): 42})
    page = console.go(
        "/topics/__consumer_offsets", filter=f"key.topic == {topic}", columns="key.type, key.group, $.offset"
    )
    assert [tuple(row[4:]) for row in page.rows] == [("OffsetCommit", MARKUP, "42")]
