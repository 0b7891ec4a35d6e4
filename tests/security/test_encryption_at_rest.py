"""Key files and providers, and a real broker with an encrypted topic under librdkafka and the commands."""

import json
import stat

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka as root
from rafka.core.config.settings import Settings
from rafka.core.errors import ConfigError
from rafka.core.metadata.configs.encryption import keyring_of
from rafka.io.encryption_keys import load_keys, read_key_file
from tests.cli.process import rafka, running
from tests.clients.support import consumer_of, producer_of, take

DIGITS = "ab" * 32


def command(*words):
    return CliRunner().invoke(root, list(map(str, words)))


def provider():
    return {"a": bytes.fromhex(DIGITS)}


def failing_provider():
    raise TimeoutError("no answer")


def text_provider():
    return {"a": DIGITS}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_key_is_added_to_a_file_as_an_editor_saved_it(tmp_path, encoding):
    file = tmp_path / "keys"
    file.write_bytes(f"# ours\r\n\r\n a = {DIGITS.upper()} # old".encode(encoding))
    assert "already has a key named a" in command("key", "create", "a", "--key-file", file).output
    made = json.loads(command("key", "create", "b", "--key-file", file, "--json").output)
    assert made["id"] in command("key", "list", "--key-file", file).output
    assert read_key_file(str(file))["a"].hex() == DIGITS


@pytest.mark.parametrize(
    ("content", "settings", "error"),
    [
        (DIGITS, {}, "line 1 is not a name"),
        (f"\na={DIGITS}0", {}, "line 2 is not a name"),
        (f"a b={DIGITS}", {}, "invalid name"),
        ("a=" + "0" * 64, {"key.provider": f"{__name__}:provider"}, "two different keys"),
        ("", {"key.provider": f"{__name__}:failing_provider"}, "TimeoutError: no answer"),
        ("", {"key.provider": f"{__name__}:text_provider"}, "32 bytes"),
        ("", {"key.provider": f"{__name__}:absent"}, "cannot be imported"),
        ("", {"key.file": "data/keys"}, "is inside data"),
        ("", {"key.file": "absent"}, "No such file"),
        ("", {"default.key": "a"}, "no such key"),
        ("", {"keys": DIGITS}, "entry 1"),
        ("", {"key": f"a={DIGITS}"}, "no such setting"),
    ],
)
def test_a_bad_source_is_refused_without_showing_a_key(tmp_path, content, settings, error):
    (tmp_path / "keys").write_text(content)
    given = {"key.file": str(tmp_path / "keys")} | settings
    with pytest.raises(ConfigError, match=error) as raised:
        load_keys(Settings.from_pairs({f"encryption.{name}": text for name, text in given.items()}), "data")
    assert "abab" not in str(raised.value)


def test_a_providers_keys_become_a_secret():
    settings = load_keys(Settings.from_pairs({"encryption.key.provider": f"{__name__}:provider"}), "data")
    assert list(keyring_of(settings).ids) == ["a"]
    assert DIGITS not in repr(settings)


def test_no_file_of_a_recorded_broker_shows_a_record_or_a_key(tmp_path):
    data, keys, flight_key = tmp_path / "data", tmp_path / "keys", tmp_path / "flight-key"
    command("key", "create", "a", "--key-file", keys)
    assert stat.S_IMODE(keys.stat().st_mode) == 0o600
    run = ("run", "--data-dir", data, "--listen", "127.0.0.1:0")
    words = [
        f"--set=encryption.key.file={keys}",
        "--set=encryption.default.key=a",
        f"--record={tmp_path / 'flight'}",
    ]
    assert "set recording.key.location" in rafka(*run, *words).stderr
    words += [f"--set=recording.key.location={flight_key}", "--set=group.initial.rebalance.delay.ms=0"]
    with running(data, *words) as broker:
        command("topic", "create", "t", "-b", broker.bootstrap)
        producer = producer_of(broker.bootstrap, transactional_id="x")
        producer.init_transactions(30)
        for value, end in (
            (b"planted 1", producer.abort_transaction),
            (b"planted 2", producer.commit_transaction),
        ):
            producer.begin_transaction()
            producer.produce("t", value, b"planted", headers={"planted": "planted"})
            assert producer.flush(30) == 0
            end(30)
        consumer = consumer_of(broker.bootstrap, "g", isolation_level="read_committed", check_crcs=True)
        consumer.subscribe(["t"])
        assert [one.value() for one in take(consumer, 1)] == [b"planted 2"]
        consumer.close()
        broker.stop()
    key = read_key_file(str(keys))["a"]
    shown = (
        b"".join(one.read_bytes() for one in tmp_path.glob("*/**/*") if one.is_file()) + broker.err.encode()
    )
    assert [one for one in (b"planted", key, key.hex().encode()) if one in shown] == []
    assert "every effect is the one" in rafka("replay", tmp_path / "flight", "--key", flight_key).stdout

    assert "of t is missing" in rafka(*run).stderr
    assert "--key-file" in command("log", "dump", data / "t-0", "--records").output
    verified = command("log", "verify", data, "--deep")
    assert (verified.exit_code, verified.output.count("encrypted records are not read")) == (0, 1)
    assert command("log", "repair", data / "t-0", "--cut", "--keep-in", tmp_path / "kept").exit_code == 0
    assert "planted 2" in command("log", "dump", data / "t-0", "--records", "--key-file", keys).output
    (row,) = json.loads(command("key", "usage", data / "t-0", "--key-file", keys, "--json").output)
    assert (row["key"][:2], row["records"]) == ("a:", 2)
