"""`rafka bundle`, with planted secrets that no bundle may hold."""

import json
import socket
import sys
from contextlib import suppress
from zipfile import ZipFile

import pytest

from rafka.admin.bundle.masking import SecretMask
from rafka.cli.bundle.collector import LOG_BYTES_MAX, log_tail
from rafka.client import Admin, ClientError
from rafka.common.hosting.ports import steady_ports
from rafka.core.config.resource_types import BROKER
from tests.cli.command import CommandLine
from tests.cli.process import rafka, running, until

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only there a node tells its log output")


@pytest.fixture(autouse=True)
def in_tmp(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def unpacked(tmp_path, *keys):
    """Return the files of b.zip, after a search for the planted word and for keys."""
    with ZipFile("b.zip") as file:
        file.extractall("out")
        files = {name: file.read(name) for name in file.namelist()}
    texts = [(tmp_path / key).read_text().strip() for key in keys]
    for secret in (b"planted", *map(str.encode, texts), *map(bytes.fromhex, texts)):
        assert [name for name, content in files.items() if secret in content] == []
    assert (tmp_path / "b.zip").stat().st_mode & 0o077 == 0
    return files


def check_replay(tmp_path, key):
    done = rafka("replay", tmp_path / "out/node-1/recording", "--key", tmp_path / key)
    assert "every effect is the one that was recorded" in done.stdout, done.stderr


@on_linux
def test_a_plain_broker_needs_no_options_and_its_recording_is_encrypted(tmp_path):
    flight, (port,) = tmp_path / "flight", steady_ports(1)
    with running(tmp_path / "data", "--record", flight, "--metrics-listen", f"127.0.0.1:{port}") as broker:
        cli = CommandLine(broker.bootstrap)
        cli("produce orders planted-record")
        with Admin(broker.bootstrap) as admin, suppress(ClientError):
            admin.alter_configs("1", {"ssl.key.password": "planted-change"}, kind=BROKER)
        until(
            lambda: any(b"planted-change" in one.read_bytes() for one in flight.glob("*.flight")),
            "the recorder",
        )
        result = cli.json("bundle -o b.zip --timeout 60")
        assert "exists" in cli("bundle -o b.zip", 1).stderr
        assert "name a .zip file" in cli("bundle -o b.tar.gz", 2).stderr
        assert cli.json("bundle -o c.zip --timeout 60 --record-bytes 0")["key"] is None
    files = unpacked(tmp_path, result["key"])
    assert result["missing"] == {}
    assert json.loads(files["health.json"])["healthy"]
    for name, word in {
        "log.txt": b"starting",
        "metrics.txt": b"orders",
        "stacks.txt": b"MainThread",
        "settings.json": b"flush",
    }.items():
        assert word in files[f"node-1/{name}"]
    check_replay(tmp_path, result["key"])


@on_linux
def test_passwords_and_the_recordings_key_stay_out(tmp_path):
    flight, server = tmp_path / "flight", tmp_path / "server.properties"
    server.write_text(
        "listeners=SASL_PLAINTEXT://127.0.0.1:0\ndelegation.token.secret.key=planted-token-key\n"
        "sasl.scram.initial.users=SCRAM-SHA-256=[name=ann,password=planted-login]\n"
    )
    (tmp_path / "client.properties").write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=ann\nsasl.password=planted-login"
    )
    (tmp_path / "log").write_text("a script echoed planted-login and planted-token-key\n")
    with running(tmp_path / "data", "--record", flight, "--config", server, listen=None) as broker:
        until(lambda: any(one.stat().st_size > 2000 for one in flight.glob("*.flight")), "the recorder")
        for name in ("inside.key", "000009-00000001.flight"):
            (flight / name).write_bytes((tmp_path / "flight.key").read_bytes())
        (flight / "000009-00000002.flight").symlink_to(tmp_path / "flight.key")
        words = f"--command-config client.properties --config {server} --log log --log flight.key --config flight.key --record ."
        result = CommandLine(broker.bootstrap).json(f"bundle -o b.zip --timeout 60 --data-dir data {words}")
    files = unpacked(tmp_path, "flight.key")
    assert (result["key"], result["needs_broker_key"]) == (None, True)
    assert files["log-1.txt"] == b"a script echoed [hidden] and [hidden]\n"
    assert "node-1/settings.json" in files
    check_replay(tmp_path, "flight.key")


def test_a_silent_broker_costs_only_its_parts(tmp_path):
    (tmp_path / "server.properties").write_text("num.partitions=3\nvendor.pin=planted")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        done = rafka(
            "bundle",
            "-o",
            "b.zip",
            "--timeout",
            1,
            "--config",
            "server.properties",
            "-b",
            f"127.0.0.1:{silent.getsockname()[1]}",
        )
    assert "missing cluster.json" in done.stdout, done.stderr
    assert json.loads(unpacked(tmp_path)["config-1.json"]) == {
        "num.partitions": "3",
        "vendor.pin": "[hidden]",
    }


@pytest.mark.parametrize(
    "line",
    [
        "ssl.key.password = two planted words",
        "KAFKA_SASL_JAAS_CONFIG=x required user_ann='planted';",
        r'{"why": "{\"client_secret\": \"planted\"}"}',
        "Authorization: Basic planted",
        "https://ann:p@planted@idp.example/jwks",
        "got eyJhbGciOiJub25l.planted.planted",
        "-----BEGIN EC PRIVATE KEY-----\nplanted\n-----END",
    ],
)
def test_secrets_are_recognised_by_their_form(line):
    masked = SecretMask().text(f"before\n{line}\nafter")
    assert [word in masked for word in ("before", "planted", "after")] == [True, False, True]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_line_that_lost_its_beginning_is_dropped(tmp_path, encoding):
    (tmp_path / "log").write_text(f"password={'x' * LOG_BYTES_MAX}\nlast\n", encoding)
    assert log_tail("log", encoding) == "last\n"
