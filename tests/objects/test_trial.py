"""`rafka backup verify --start`, and what a restore says about a secured cluster or an incomplete store."""

import json
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from rafka.admin.backup import trial
from rafka.admin.backup.reader import BackupReader
from rafka.core.backup.metadata import image_of
from rafka.core.backup.reads import BackupError, delete
from rafka.core.config.resource_types import BROKER
from rafka.core.metadata.records import encode
from rafka.core.stored.config_record import ConfigRecord
from tests.cli import process
from tests.cli.command import in_process, output_of
from tests.clients.support import PATIENCE, until
from tests.io.observe.deployment import MonitoredNode
from tests.objects.tiered_records import QUICK, SMALL, tier_a_record

KEYS = "--set=encryption.keys=pay=" + "a" * 64


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    """The backup of a secured node with tiered, diskless and encrypted topics, a tenant and a group."""
    directory = tmp_path_factory.mktemp("trial")
    (store := directory / "store").mkdir()
    settings = QUICK | SMALL | {"remote.storage.url": store, "listeners": "SASL_SSL://127.0.0.1:0"}
    node = MonitoredNode(directory / "node", settings)
    with ExitStack() as running:
        running.callback(node.kill)
        node.start("--secure", KEYS)
        at = ("-b", node.bootstrap, "--command-config", directory / "node-secure" / "admin.properties")
        tier_a_record(node, at)
        output_of("tenant", "create", "acme", *at)
        for name, setting in (("cheap", "diskless.enable=true"), ("pay", "encryption.key=pay")):
            output_of("topic", "create", name, "--config", setting, *at)
            output_of("produce", name, "one", *at)
        output_of("acl", "add", "--for", "shop", "produce", "pay", *at)
        output_of("consume", "pay", "--group", "billing", "--from-beginning", "--to-end", *at)
        output_of("backup", "enable", "--every", "100ms", *at)
        output_of("backup", "status", "--wait", PATIENCE, *at)
        bundles = set(store.glob("backups/*/data/*/*"))
        output_of("produce", "pay", "two", *at)
        output_of("backup", "status", "--wait", PATIENCE, *at)
    (newest,) = set(store.glob("backups/*/data/*/*")) - bundles
    return SimpleNamespace(
        store=store, newest_bundle=newest.relative_to(store), keys=directory / "node-secure"
    )


def contents(directory):
    return {
        path: (path.stat().st_mtime_ns, path.is_file() and path.read_bytes()) for path in directory.rglob("*")
    }


def verify(store, work, *more, code=0):
    return output_of("backup", "verify", "--store", store, "--start", "--work-dir", work, *more, code=code)


def test_a_trial_reads_everything_and_leaves_nothing(backup, tmp_path):
    before = contents(backup.store)
    report = json.loads(verify(backup.store, tmp_path, KEYS, "--json"))
    assert (report["partitions"], report["groups"]) == (4, 1)
    assert report["records"] > 4
    assert list(report["seconds"]) == ["restore", "start", "read", "total"]
    assert contents(backup.store) == before
    assert not list(tmp_path.iterdir())
    with pytest.raises(BackupError, match="only reads the store"):
        BackupReader({"remote.storage.url": str(backup.store)}).run(delete([str(backup.newest_bundle)]))


def test_a_trial_names_a_missing_key(backup, tmp_path):
    assert "of pay is missing" in verify(backup.store, tmp_path, code=1)
    assert "of pay differs" in verify(backup.store, tmp_path, KEYS.replace("aa", "bb"), code=1)


@pytest.mark.parametrize(
    ("file", "cause"),
    [("meta.properties", "the broker has ended with exit code 1"), ("pay-0/*.log", "pay-0 ends at offset 0")],
)
def test_a_trial_fails_with_the_cause_if_the_broker_cannot_serve(backup, tmp_path, monkeypatch, file, cause):
    write = trial._write_data_dir

    def write_and_empty_a_file(reader, restoration, folder, progress_of):
        size_bytes = write(reader, restoration, folder, progress_of)
        next(folder.glob(f"data/{file}")).write_bytes(b"")
        return size_bytes

    monkeypatch.setattr(trial, "_write_data_dir", write_and_empty_a_file)
    assert f"cannot be served: {cause}" in verify(backup.store, tmp_path, KEYS, code=1)
    assert not list(tmp_path.iterdir())


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_an_interrupted_trial_leaves_nothing(backup, tmp_path, number):
    before = contents(backup.store)
    words = ("backup", "verify", "--store", backup.store, "--start", "--work-dir", tmp_path, KEYS)
    with subprocess.Popen([sys.executable, "-m", "rafka", *words]) as command:
        until(lambda: list(tmp_path.glob("*/data/.started")), "the broker starts")
        command.send_signal(number)
    until(lambda: not list(tmp_path.iterdir()), "the temporary directory is gone")
    assert contents(backup.store) == before


def test_a_secured_node_is_not_restored_wide_open(backup, tmp_path):
    node = MonitoredNode(tmp_path / "new", {"remote.storage.url": backup.store})
    told = output_of("restore", *node.words, "--download")
    assert "the old cluster had SCRAM users and ACLs" in told
    assert "--secure-dir" in told
    log, keys = tmp_path / "new.log", shutil.copytree(backup.keys, tmp_path / "keys")
    shutil.copytree(backup.store, tmp_path / "store")
    node.words[-1] = f"--set=remote.storage.url={tmp_path / 'store'}"
    with ExitStack() as stack:
        stack.callback(node.kill)
        refused = process.rafka("run", *node.words, KEYS, "--listen=127.0.0.1:0")
        assert (refused.returncode, "Start the node with --secure" in refused.stderr) == (1, True), (
            refused.stderr
        )
        node.start(KEYS, "--listen=127.0.0.1:0", "--secure", "--secure-dir", keys)
        at = ("-b", node.bootstrap, "--command-config", keys / "admin.properties")
        assert in_process("consume", "pay", "--from-beginning", "--to-end", *at).stdout == "one\ntwo\n"
        assert "security is off" not in log.read_text()


@pytest.mark.parametrize("spoil", [lambda path: path.unlink(), lambda path: path.write_bytes(b"damaged")])
def test_a_store_without_its_newest_bundle_names_the_last_whole_point(backup, tmp_path, spoil):
    store = shutil.copytree(backup.store, tmp_path / "copy")
    spoil(store / backup.newest_bundle)
    times = [
        point["time"]
        for point in json.loads(output_of("backup", "list", "--store", store, "--points", "--json"))
    ]
    whole = [
        at for at in times if not in_process("backup", "verify", "--store", store, "--at", at).returncode
    ]
    for words in (("restore", "--data-dir", tmp_path / "new"), ("backup", "verify")):
        assert f"has all its objects is --at {whole[-1]}" in output_of(*words, "--store", store, code=1)


def test_the_trial_broker_keeps_only_the_defaults_of_topics():
    settings = {"log.segment.bytes": "2000000", "max.connections": "1", "backup.interval.ms": "100"}
    image = image_of(
        encode(ConfigRecord(resource_type=BROKER, resource_name="", name=name, value=text))
        for name, text in settings.items()
    )
    trial._isolate(image)
    assert image.broker_configs[""] == {"log.segment.bytes": "2000000"}
