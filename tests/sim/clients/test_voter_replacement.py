"""An operator restores the vote of hosts that return with an empty disk, and no record is lost."""

import attrs
import pytest

from rafka.core.metadata.nodes import brokers
from rafka.core.node.quorum.addresses import PeerAddresses
from rafka.core.node.quorum.voter_probe import VoterProbe
from rafka.sim.profile import Profile, with_nodes
from rafka.sim.run import run
from tests.sim.seed_search import search

BLANK = Profile("blank", {"node.blank": 2}, 1000, is_plain=True)
ROUGH = attrs.evolve(BLANK, faults={"node.blank": 2, "net.reset": 1, "net.half-open": 1, "proc.kill": 1})
HASTY = attrs.evolve(
    BLANK, faults={"node.blank": 2, "operator.mistake": 2, "proc.slow-reboot": 2}, time_ms=1500
)
MOVING = attrs.evolve(BLANK, faults={"operator.renumber": 2}, time_ms=1500)


def ran(seed, nodes, profile=BLANK):
    runs = []
    outcome = run(seed, with_nodes(profile, nodes), prepare=runs.append)
    return runs[0], outcome


@pytest.mark.sampled("nodes", "profile")
@pytest.mark.parametrize(("nodes", "profile"), [(3, BLANK), (5, ROUGH)])
def test_a_node_with_a_new_disk_votes_again_and_has_everything(nodes, profile) -> None:
    for seed in range(1, 5):
        one, outcome = ran(seed, nodes, profile)
        assert outcome.violation == ""
        assert not outcome.excused
        replaced = [host for host in one.world.hosts if host.disks > 1]
        if replaced:
            break
    else:
        pytest.fail("no disk is replaced in any seed")
    assert outcome.checked["voters replaced"] >= len(replaced)
    voters = one.world.hosts[0].process.machine.core.quorum.raft.voters
    assert len(voters) == nodes
    for host in replaced:
        directory = host.process.machine.core.identity.directory_id
        assert voters.key_of(host.number).directory_id == directory != b"simulated-disk-%d" % host.number


@pytest.mark.long
def test_it_repeats_itself() -> None:
    one, same = (ran(2, 3)[1] for _ in range(2))
    assert one.fired["node.blank"]
    assert one.trace_hash == same.trace_hash


def test_a_controller_that_takes_a_new_disk_for_the_old_one_is_found(monkeypatch) -> None:
    monkeypatch.setattr(brokers, "replace_incarnation", lambda *_, **__: None)
    assert search(range(1, 5), lambda seed: ran(seed, 3)[1].violation.startswith("IS"))


def test_a_hasty_operator_adds_no_wrong_voter() -> None:
    def is_refused(seed):
        outcome = ran(seed, 3, HASTY)[1]
        assert outcome.violation == ""
        return outcome.checked.get("wrong voters refused")

    assert search(range(2, 9), is_refused)


def test_a_leader_that_adds_voters_without_asking_them_is_found(monkeypatch) -> None:
    monkeypatch.setattr(VoterProbe, "send", lambda probe, _, now: probe._done({}, now))
    assert search(range(2, 9), lambda seed: ran(seed, 3, HASTY)[1].violation.startswith("QV1"))


@pytest.mark.long
def test_a_cluster_comes_up_at_new_addresses() -> None:
    def has_moved(seed):
        outcome = ran(seed, 3, MOVING)[1]
        assert outcome.violation == ""
        return outcome.fired.get("operator.renumber")

    assert search(range(1, 9), has_moved)


@pytest.mark.long
def test_voters_that_dial_only_their_stored_addresses_are_found(monkeypatch) -> None:
    monkeypatch.setattr(PeerAddresses, "elsewhere", lambda *_, **__: [])
    assert search(range(1, 9), lambda seed: ran(seed, 3, MOVING)[1].violation)
