"""The checks of a backup run, in situations that the test sets up on a cluster without random faults."""

from functools import partial

import attrs
import pytest

from rafka.core.backup import metadata
from rafka.core.backup.names import CHAINS, chain_of
from rafka.core.config.remote import store
from rafka.core.effects import PutObject
from rafka.core.metadata.topics.names import SHARE_GROUP_STATE
from rafka.core.node.backup import round as rounds
from rafka.core.stored.access_control_entry_record import AccessControlEntryRecord
from rafka.sim.backup.counters import RESULTS, UNCLEAN
from rafka.sim.backup.groups import SHARE
from rafka.sim.backup.run import BackupRun
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run
from rafka.sim.runs import single_node

NEVER = str(1 << 40)


class DirectedRun(BackupRun):
    """A backup run that starts as usual, and then ends after the steps of a subclass's `_chaos`."""

    FULL_INTERVAL_MS = NEVER

    def _enable(self, *arguments):
        self._backup_settings = {
            store.BACKUP_ENABLE: "true",
            store.BACKUP_INTERVAL: "100",
            store.BACKUP_FULL_INTERVAL: self.FULL_INTERVAL_MS,
            store.BACKUP_RETENTION: NEVER,
        }
        self._counters.rest_ms = self.shared.rest_ms = 300  # fewer records make the run cheaper
        return super()._enable(*arguments)

    def _settle(self):
        pass

    def _verify(self):
        pass


def outcome_of(kind, nodes):
    profile = attrs.evolve(profile_of("backup"), faults={}, is_plain=True)
    return run(1, with_nodes(profile, nodes), kind=kind)


@pytest.mark.long_cases("False-BK5: expiry has left no recent restore point")
@pytest.mark.parametrize(
    ("is_recent", "violation"), [(True, ""), (False, "BK5: expiry has left no recent restore point")]
)
def test_a_restore_takes_a_chains_first_point_if_no_other_is_left_and_it_is_recent(is_recent, violation):
    class OnlyAFirstPointIsLeft(DirectedRun):
        FULL_INTERVAL_MS = "1000"

        def _chaos(self):
            self._await_point()
            chain, answer = self._store_marker_without_answer()
            # The new chain cannot begin yet, so the old one stores a point that is newer than the marker.
            moment = self._await_point()
            answer()
            first_point = self._await_first_point(chain)
            if not is_recent:
                moment = self._await_point()
            self._stop_all(is_clean=False)
            for point in self._backups.catalogue().points:
                if point != first_point:
                    self.world.store.lose(point.name)
            assert self._backups.points_since(moment) == []
            self._restore(moment)

        def _store_marker_without_answer(self):
            """Return the next chain once its marker is stored, and a function that tells the broker so."""
            held, submit = [], self.world.store.submit

            def hold_answer(effect, host, disk, is_alive, answer):
                chain = chain_of(effect.name) if isinstance(effect, PutObject) else None
                if chain is not None and effect.name == chain.folder(CHAINS):
                    submit(
                        effect, host, disk, is_alive, lambda done: held.append((chain, partial(answer, done)))
                    )
                else:
                    submit(effect, host, disk, is_alive, answer)

            self.world.store.submit = hold_answer
            self._await("the marker of another chain", lambda: held)
            self.world.store.submit = submit
            return held[0]

        def _await_first_point(self, chain):
            def points():
                return [point for point in self._backups.catalogue().points if point.chain == chain]

            self._await("the first point of the new chain", points)
            return points()[0]

    outcome = outcome_of(OnlyAFirstPointIsLeft, nodes=1)
    assert outcome.violation == violation
    assert outcome.checked.get("backups restored", 0) == int(is_recent)


@pytest.mark.long
def test_a_restore_point_must_equal_a_replica_that_has_no_torn_tail(monkeypatch):
    compared = []

    class TailsAreTorn(DirectedRun):
        def _chaos(self):
            self._await("records", lambda: self._counters.acknowledged[UNCLEAN] >= 2)
            self._counters.is_over = True
            first, *others = self.world.hosts
            self._await_point()  # by then no write is on its way
            self._tear_tail(first)
            self._compare_unclean()
            compared.append("with one torn replica")
            for host in others:
                self._tear_tail(host)
            self._compare_unclean()

        def _await_point(self):
            moment = super()._await_point()
            if compared:  # the last comparison is to fail, and need not be retried for minutes
                monkeypatch.setattr(single_node, "SETTLE_MS", 300)
            return moment

        def _tear_tail(self, host):
            """Leave the start of another batch behind the last one, as a write that failed does."""
            segment = host.disk.files[f"{UNCLEAN}-0/00000000000000000000.log"]
            segment.apply(len(segment.data), bytes(segment.data[:20]))

    outcome = outcome_of(TailsAreTorn, nodes=3)
    assert compared == ["with one torn replica"], outcome.violation
    assert (
        outcome.violation
        == f"BK6: a healthy cluster waits in vain for a restore point that equals {UNCLEAN}-0"
    )


class BriefRun(DirectedRun):
    """Lets the clients work for a while, and then requires a restore point with their ACLs."""

    def _chaos(self):
        self._await("work", lambda: self._members.progress[SHARE] and self._application.committed_offset)
        self._await_point()
        self._await("the ACLs", lambda: self._has_acls(self._acl_changes.rounds), "BK10")


@pytest.mark.long_cases("__share_group_state-BK4")
@pytest.mark.pure
@pytest.mark.parametrize(("topic", "promise"), [(RESULTS, "BK9"), (SHARE_GROUP_STATE, "BK4")])
def test_a_point_without_the_results_or_the_share_groups_is_noticed(monkeypatch, topic, promise):
    monkeypatch.setattr(rounds, "topics_left_out", lambda _: {topic})
    assert outcome_of(BriefRun, 1).violation.startswith(promise)


@pytest.mark.long
@pytest.mark.pure
def test_a_restore_without_the_acls_is_noticed(monkeypatch):
    is_restored = metadata._is_restored
    monkeypatch.setattr(single_node, "SETTLE_MS", 3000)
    monkeypatch.setattr(
        metadata,
        "_is_restored",
        lambda record, old: not isinstance(record, AccessControlEntryRecord) and is_restored(record, old),
    )
    assert outcome_of(BriefRun, 1).violation.startswith("BK10")
