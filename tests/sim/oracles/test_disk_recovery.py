"""The checks that narrow what damage and disk errors excuse on a single broker."""

import errno

from rafka.core.log.durable_ends import DurableEnds
from rafka.core.log.formats.log_ends import NO_END
from rafka.core.node.replicas.reopener import LogReopener
from rafka.sim.profile import Profile
from rafka.sim.run import Run, run

KNOBS = {
    "topics": 1,
    "partitions": 1,
    "producers": 1,
    "readers": 0,
    "groups": 0,
    "has_admin": False,
    "library_share": 0.0,
    "think_ms": 500,
    "segment_bytes": 1 << 20,
}
SEGMENT = f"t0-0/{0:020}.log"


class CrashAfterDamage(Run):
    """Corrupts the first batch of a log once it is on record as synced, and then restarts the broker."""

    def _settle(self):
        self._phase = "settle"
        host = self.world.hosts[0]
        host.disk.inode(SEGMENT).flip(65, 0)
        host.damaged[SEGMENT] = self.world.time_ns
        host.crash(power=False)
        self.nemesis.start(host)
        self.world.run(lambda: host.is_up)

    def _verify(self):
        """Read nothing, because the log is offline."""


class FailedSync(Run):
    """Fails one sync of a log."""

    def _chaos(self):
        self._factories = self._client_factories()
        self._factories["producer-0"]()
        self.world.pass_time(1000)
        self.world.disk.fail("sync", errno.EIO)
        self.world.pass_time(1000)


def run_with_damage():
    return run(
        1, Profile("quiet", {}, 6000, knobs=KNOBS, is_plain=True), kind=CrashAfterDamage, history=False
    )


def run_with_failed_sync():
    profile = Profile("quiet", {}, knobs=KNOBS | {"awaits_reopening": True}, is_plain=True)
    return run(1, profile, kind=FailedSync)


def test_a_log_may_stay_offline_with_its_damage():
    assert run_with_damage().violation == ""


def test_damage_that_is_cut_off_as_a_torn_write_is_found(monkeypatch):
    monkeypatch.setattr(DurableEnds, "of", lambda *_: NO_END)
    assert run_with_damage().violation.startswith("LO9: t0-0: was cut at 0")


def test_a_run_waits_until_the_broker_has_reopened_its_log():
    outcome = run_with_failed_sync()
    assert outcome.violation == ""
    assert outcome.checked["waits for a reopened log"] > 0


def test_a_log_that_is_not_reopened_is_found(monkeypatch):
    monkeypatch.setattr(LogReopener, "failed", lambda *_: None)
    assert "stay offline although the disk works again" in run_with_failed_sync().violation
