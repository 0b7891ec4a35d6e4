"""A promotion and a failover say which settings the topics had only at the source."""

from rafka import testing
from rafka.core.metadata.mirrors.setting_notices import setting_notice, settings_left_behind
from tests.cli.command import CommandLine
from tests.cli.process import until


def test_the_loss_of_tiering_and_receipts_is_reported_when_it_happens(tmp_path):
    with testing.broker(settings={"remote.storage.url": str(tmp_path)}) as source, testing.broker() as target:
        east, west = CommandLine(source.bootstrap), CommandLine(target.bootstrap)
        east("topic create clicks --config remote.storage.enable=true")
        east("topic create ledger --config receipts=on")
        west(f"mirror create east --from {source.bootstrap} --set refresh.interval.ms=100")
        until(lambda: len(west.json("mirror describe east")["notices"]) == 2, "the settings are compared")

        (warning,) = west("mirror promote east --topic ledger").stderr.splitlines()
        assert warning.startswith("warning: the source's receipts was not copied for ledger: ")
        failover = west("mirror failover east --topic clicks --json")
        assert "remote.storage.enable was not copied for clicks: all records stay on the" in failover.stderr
        assert "ledger" not in failover.stderr
        refusal = east(f"mirror reverse east --from {target.bootstrap}", 1).stderr
        assert "A failback does not switch the feature on again." in refusal


def test_topics_that_a_notice_only_counts_are_not_forgotten():
    notices = ["the group g keeps its own offset", setting_notice("flush", list("abcde"))]
    assert settings_left_behind(notices, {"a"}) == {"flush": "a"}
    assert settings_left_behind(notices, {"e"}) == {"flush": "up to 1 of the topics"}
    assert settings_left_behind(notices, set("abcdef")) == {"flush": "a, b, c, up to 2 of the other topics"}
