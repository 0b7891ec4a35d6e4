"""The commands that show which keys a tiered topic needs."""

from rafka import testing
from tests.cli.command import CommandLine, in_process
from tests.clients.support import until


def test_a_key_that_only_the_object_store_needs_is_shown(tmp_path):
    (tmp_path / "store").mkdir()
    settings = {
        "encryption.keys": f"a={'a' * 64},b={'b' * 64}",
        "remote.storage.url": str(tmp_path / "store"),
        "remote.log.manager.task.interval.ms": 50,
        "log.retention.check.interval.ms": 50,
    }
    log = tmp_path / "data" / "t-0"
    with testing.broker(settings=settings, data_dir=tmp_path / "data") as kafka:
        cli = CommandLine(kafka.bootstrap)
        tiered = "--config remote.storage.enable=true --config local.retention.ms=100"
        cli(f"topic create t --config encryption.key=a --config file.delete.delay.ms=0 {tiered}")
        kafka.produce("t", "old")
        until(lambda: not (log / f"{0:020}.log").exists(), "the record has left the disk")
        cli("topic config t --set encryption.key=b --set local.retention.ms=3600000")
        kafka.produce("t", "new", "new")
        rows = [(row["place"], row["key"][0], row["records"]) for row in cli.json("key count t")]
    assert rows == [("broker 1", "b", 2), ("store", "a", 1)]
    assert "rafka key count" in in_process("key", "usage", str(log)).stderr
