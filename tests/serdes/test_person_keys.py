"""Fields under a key for each person: what is stored, who can read it, and what forgetting does."""

import json
from base64 import b64decode, b64encode
from dataclasses import dataclass, field
from decimal import Decimal
from pathlib import Path

import pytest
from click.testing import CliRunner

import rafka.testing
from rafka.cli.main import rafka as command
from rafka.client import Admin, Producer
from rafka.connect.errors import FatalError
from rafka.connect.pipeline.file import parse_pipeline
from rafka.serdes import KeysUnavailable, PersonKeys, Unreadable, Unwritable
from rafka.serdes.errors import PersonKeysError
from rafka.serdes.person_keys import KEYS_TOPIC
from rafka.streams import TestDriver, stream
from tests.connect.support import committed, drain, values

MASTER = {"main": b"m" * 32}
ADA = {"id": "p1", "name": "Ada Example", "home": {"city": "Nowhere", "zone": 3}}


@pytest.fixture
def broker(monkeypatch):
    monkeypatch.setattr("rafka.serdes.person_keys.FRESH_S", 0.0)
    with rafka.testing.broker() as running:
        yield running


@dataclass
class Visit:
    id: int
    fee: Decimal | None
    erased_fields: list[str] = field(default_factory=list)


def test_only_the_named_fields_are_hidden_and_forgetting_empties_them():
    keys = PersonKeys.in_memory()
    serde = keys.serde("id", ["name", "home.city"])
    ada, bo = serde.encode(ADA), serde.encode(ADA | {"id": "p2"})
    assert b"Ada" not in ada
    assert b"Nowhere" not in ada
    assert json.loads(ada)["home"]["zone"] == 3
    assert serde.decode(ada) == ADA
    assert len(keys.forget("p1")) == 1
    erased = {
        "id": "p1",
        "name": None,
        "home": {"city": None, "zone": 3},
        "erased_fields": ["name", "home.city"],
    }
    assert serde.decode(ada) == erased
    assert serde.decode(bo) == ADA | {"id": "p2"}
    assert serde.decode(serde.encode(erased)) == erased
    assert keys.forget("p1") == []
    assert serde.decode(serde.encode(ADA)) == ADA
    assert serde.decode(ada) == erased


def test_a_topology_reads_classes_and_goes_on_past_a_forgotten_person():
    keys = PersonKeys.in_memory()
    serde = keys.serde("id", ["fee"], Visit)
    written = [serde.encode(Visit(number, Decimal("1.50"))) for number in (1, 2)]
    keys.forget("1")
    with TestDriver(stream("in", serde).to("out", value="json")) as driver:
        for one in written:
            driver.send("in", one)
        assert [value for _, value in driver.read("out")] == [
            {"id": 1, "fee": None, "erased_fields": ["fee"]},
            {"id": 2, "fee": "1.50", "erased_fields": []},
        ]


@pytest.mark.parametrize(
    "value", [{"id": "p"}, {"name": "x"}, {"id": None, "name": "x"}, {"id": 1.5, "name": 1}, 7]
)
def test_a_value_without_its_person_or_field_is_not_written(value):
    with pytest.raises(Unwritable):
        PersonKeys.in_memory().serde("id", ["name"]).encode(value)


def test_a_person_may_be_a_number_and_one_field_needs_no_list():
    keys = PersonKeys.in_memory()
    serde = keys.serde("id", "name")
    stored = serde.encode({"id": 17, "name": "Ada"})
    assert (keys.forget(18), len(keys.forget(17))) == ([], 1)
    assert serde.decode(stored)["name"] is None


def test_a_changed_field_is_unreadable_and_a_plain_one_too():
    keys = PersonKeys.in_memory()
    sealed = b64decode(keys.encrypt("p", b"1").removeprefix("enc1:"))
    changed = [sealed[:at] + bytes([sealed[at] ^ 1]) + sealed[at + 1 :] for at in range(12, len(sealed))]
    cut = [sealed[:at] for at in range(len(sealed))]
    for text in ["Ada", 5, "enc1:é", *("enc1:" + b64encode(one).decode() for one in changed + cut)]:
        with pytest.raises(Unreadable):
            keys.decrypt(text)


def test_a_running_reader_follows_new_and_forgotten_keys(broker):
    with PersonKeys(broker.bootstrap, MASTER) as writer, PersonKeys(broker.bootstrap, MASTER) as reader:
        first = writer.encrypt("ada", b"1")
        assert reader.decrypt(first) == b"1"
        other = writer.encrypt("bo", b"2")
        with PersonKeys(broker.bootstrap, MASTER | {"new": b"n" * 32}) as officer:
            (gone,) = officer.forget("ada")
        assert [reader.decrypt(first), writer.decrypt(first), reader.decrypt(other)] == [None, None, b"2"]
    stored = broker.records(KEYS_TOPIC, details=True)
    assert (stored[-1].key.decode(), stored[-1].value) == (gone, None)
    assert not any(b"ada" in one.value for one in stored[:-1])


def test_writers_that_meet_a_person_at_once_lose_no_key(broker, monkeypatch):
    monkeypatch.setattr("rafka.serdes.person_keys.FRESH_S", 500.0)
    with PersonKeys(broker.bootstrap, MASTER) as one, PersonKeys(broker.bootstrap, MASTER) as other:
        one.add([])
        other.add([])
        texts = one.encrypt("ada", b"1"), other.encrypt("ada", b"2")
        assert [*map(one.decrypt, texts), *map(other.decrypt, texts)] == [b"1", b"2"] * 2
        assert len(one.forget("ada")) == 2


def test_a_wrong_setup_is_never_taken_for_an_erasure(broker):
    with PersonKeys(broker.bootstrap, MASTER) as keys, Admin(broker.bootstrap) as admin:
        text = keys.encrypt("ada", b"1")
        with PersonKeys(broker.bootstrap, {"main": b"x" * 32}) as wrong:
            with pytest.raises(PersonKeysError, match="none of the master keys"):
                wrong.decrypt(text)
            with pytest.raises(KeysUnavailable, match="none of the master keys"):
                wrong.serde("id", ["name"]).decode(json.dumps({"name": text}).encode())
        with PersonKeys(broker.bootstrap, MASTER, topic="other") as wrong:
            with pytest.raises(KeysUnavailable, match="other"):
                wrong.decrypt(text)
            admin.create_topic("other", 1)
            with pytest.raises(PersonKeysError, match="retention would delete"):
                wrong.encrypt("ada", b"1")
        admin.delete_topic(KEYS_TOPIC)
        admin.create_topic(KEYS_TOPIC, 1, configs={"cleanup.policy": "compact"})
        with pytest.raises(KeysUnavailable, match="made anew"):
            keys.encrypt("ada", b"1")


def test_a_key_that_the_topic_has_never_had_is_not_taken_for_a_forgotten_one(broker):
    with (
        PersonKeys(broker.bootstrap, MASTER, topic="east") as east,
        PersonKeys(broker.bootstrap, MASTER, topic="west") as west,
    ):
        text = east.encrypt("ada", b"1")
        west.add(["bo"])
        with pytest.raises(KeysUnavailable, match="west has never had the key"):
            west.decrypt(text)
        broker.produce("west", *broker.records("east"))  # a mirror catches up
        assert west.decrypt(text) == b"1"


@pytest.mark.parametrize("is_released_key", [False, True])
def test_a_key_stays_forgotten_once_compaction_has_removed_its_tombstone(
    broker, monkeypatch, is_released_key
):
    with PersonKeys(broker.bootstrap, MASTER) as keys, monkeypatch.context() as patch:
        if is_released_key:  # its id is all random, and it has no marker
            patch.setattr(PersonKeys, "_new_id", lambda _: bytes(range(12)))
        text = keys.encrypt("ada", b"1")
    records = broker.records(KEYS_TOPIC)
    assert len(records) == (1 if is_released_key else 2)
    # Whichever version forgets the key, compaction leaves only the marker.
    with Admin(broker.bootstrap) as admin:
        admin.create_topic("compacted", 1, configs={"cleanup.policy": "compact"})
    for marker in records[1:]:
        broker.produce("compacted", marker)
    with PersonKeys(broker.bootstrap, MASTER, topic="compacted") as reader:
        assert reader.decrypt(text) is None


def test_the_command_forgets_and_destroys_a_key(broker, tmp_path):
    (key_file := tmp_path / "people.keys").write_text(f"main={MASTER['main'].hex()}\n")
    key_file.chmod(0o600)

    def forget(words, code=0):
        line = f"key forget {words} --key-file {key_file} -b {broker.bootstrap}"
        result = CliRunner().invoke(command, line, catch_exceptions=False)
        assert result.exit_code == code, result.output
        return result

    with PersonKeys(broker.bootstrap, MASTER) as keys:
        texts = [keys.encrypt(person, b"1") for person in ("ada", "bo")]
        result = forget("ada nobody --json", 1)
        (key_id,) = json.loads(result.stdout)["ids"]
        assert json.loads(result.stdout) == {"ids": [key_id], "found": [True, False], "destroyed": True}
        assert "has no key for 'nobody'" in result.stderr
        assert [value for key, value in broker.records(KEYS_TOPIC) if key == key_id.encode()] == [None]
        assert list(map(keys.decrypt, texts)) == [None, b"1"]
        lost = PersonKeys.in_memory().encrypt("cy", b"1")
        with pytest.raises(KeysUnavailable) as missing:
            keys.decrypt(lost)
        result = forget(str(missing.value).partition("rafka key forget")[2].strip("` "))
        assert (result.stdout, "has no trace of the key" in result.stderr) == ("", True)
        assert keys.decrypt(lost) is None

        (key_id,) = keys.forget("bo")
        assert [value for key, value in broker.records(KEYS_TOPIC) if key == key_id.encode()] == [None]
    assert "24 hexadecimal digits" in forget("--id 12", 2).output
    assert "missing" in forget("ada --topic missing", 1).output


def pipeline(kind, source, sink, more=""):
    return f"""
        dead_letters = "letters"
        source = {{ type = "topic", topic = "{source}" }}
        sink = {{ type = "topic", topic = "{sink}" }}
        [[transform]]
        type = "{kind}"
        only = ["{source}"]
        fields = ["name", "home.city"]
        master_keys.env = "MASTER"
        {more}
    """


def test_pipelines_and_the_serde_read_each_others_fields(broker, monkeypatch):
    monkeypatch.setenv("MASTER", f"main={MASTER['main'].hex()}")
    (encrypt,) = parse_pipeline(Path("e.toml"), pipeline("encrypt", "in", "safe", 'person = "id"')).tasks
    (decrypt,) = parse_pipeline(Path("d.toml"), pipeline("decrypt", "safe", "out")).tasks
    with PersonKeys(broker.bootstrap, MASTER) as keys, Producer(broker.bootstrap) as producer:
        serde = keys.serde("id", ["name", "home.city"])
        producer.send_batch("in", [json.dumps(ADA), '{"id": "p3", "nmae": "x"}', None])
        drain(broker, encrypt)
        assert [one.value and serde.decode(one.value) for one in committed(broker, "safe")] == [ADA, None]
        assert values(committed(broker, "letters")) == [None]  # the record has no encrypted field
        producer.send("safe", serde.encode(ADA | {"id": "p2"}))
        keys.forget("p1")
    drain(broker, decrypt)
    ada, tombstone, other = values(committed(broker, "out"))
    assert (ada["name"], ada["erased_fields"]) == (None, ["name", "home.city"])
    assert (tombstone, other) == (None, ADA | {"id": "p2"})

    monkeypatch.setenv("MASTER", f"main={'00' * 32}")
    with pytest.raises(FatalError, match="none of the master keys"):
        drain(broker, parse_pipeline(Path("w.toml"), pipeline("decrypt", "safe", "out")).tasks[0])


def test_a_dry_run_stores_no_key(broker, tmp_path, monkeypatch):
    monkeypatch.setenv("MASTER", f"main={'00' * 32}")
    monkeypatch.chdir(tmp_path)
    Path("p.toml").write_text(pipeline("encrypt", "in", "safe", 'person = "id"'))
    Path("in.json").write_text(json.dumps(ADA))
    result = CliRunner().invoke(command, f"connect test p.toml --input in.json -b {broker.bootstrap}")
    assert json.loads(result.stdout)["value"]["name"].startswith("enc1:")
    assert committed(broker, KEYS_TOPIC) == []
