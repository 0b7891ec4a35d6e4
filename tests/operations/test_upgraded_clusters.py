"""Erasures and promotions in clusters that lack the records which only a finalized 0.4.0 writes."""

import pytest

from rafka.client.mirrors.failover import promote
from rafka.client.mirrors.procedure import promoting_mirrors
from rafka.client.offsets import TopicPartition
from rafka.client.positions import look_up_histories
from rafka.client.protections import look_up_protections
from rafka.client.reports.lineage.record import PIPELINE, ProgramRecord, read_record, register_program
from rafka.core.metadata.features import RELEASE_0_2, RELEASE_0_3
from rafka.core.shape import evolve
from rafka.operations.erasure.unrecorded import UNRECORDED
from rafka.sim.world.cluster import cluster, current_broker
from tests.mirrors import pair
from tests.mirrors.released_site import ReleasedSite
from tests.operations.cases import SETTINGS, erase, fill, new_site, restore
from tests.operations.simulated import SimulatedSession, back_up

pytestmark = pytest.mark.simulator


def upgraded_site(release, world=None):
    """Return a single broker on a data directory that an earlier release has created."""

    def make_broker(settings, identity, entropy, quorum):
        return current_broker(settings, evolve(identity, created_by=release), entropy, quorum)

    world = world or new_site().world
    configuration = pair.SETTINGS | SETTINGS | {"offsets.topic.replication.factor": "1"}
    world.add_cluster("north", cluster(["north-1"], configuration, "north-cluster", make_broker=make_broker))
    site = ReleasedSite(world, "north", None)
    site.serve()
    return site


@pytest.mark.parametrize("is_finalized", [False, True])
@pytest.mark.parametrize(
    ("release", "variables", "committed", "has_failed"),
    [
        (RELEASE_0_2, {}, 3, False),
        (RELEASE_0_2, {}, 2, True),
        (RELEASE_0_2, {"RAFKA_REFUSE_UNSAFE": "1"}, 3, True),
        (RELEASE_0_3, {}, 3, True),
    ],
)
def test_a_sink_of_unknown_mode_gets_the_exit_code_of_the_release_that_created_the_cluster(
    monkeypatch, *, release, variables, committed, has_failed, is_finalized
):
    for name, text in variables.items():
        monkeypatch.setenv(name, text)
    fill(site := upgraded_site(release), "people")
    site.write("people", (b"ada", None))
    record = ProgramRecord(kind=PIPELINE, state="stopped", inputs=("people",), sink="sqlite copy.db")
    with SimulatedSession(site) as session:
        session.perform(register_program, "connect-copy", record)
        assert session.perform(read_record, "connect-copy").applies_tombstones is None
        session.admin.alter_group_offsets("connect-copy", {TopicPartition("people", 0): committed})
        if is_finalized:
            site.finalize()
        outcome = erase(session, "people")
    assert (outcome.has_failed, outcome.is_done) == (has_failed, False)
    assert any("has not reported its mode" in warning for warning in outcome.warnings) != has_failed


def test_an_erasure_names_a_copy_that_was_restored_before_the_upgrade_was_finalized():
    fill(site := upgraded_site(RELEASE_0_3), "people")
    with SimulatedSession(site) as session:
        restore(session, back_up(site), {"people": "copy"})
        site.finalize()
        assert not session.perform(look_up_protections, ["copy"])["copy"].origins
        outcome = erase(session, "people")
        assert (outcome.is_not_done("topic copy"), outcome.is_done, outcome.warnings) == (True, False, [])

        site.admin("create_topic", "languages")
        site.until(lambda: site.logs("languages"))
        site.write("languages", (b"ada", b"1980"))
        outcome = erase(session, "people")
        assert (outcome.is_not_done("topic copy"), outcome.is_not_done("topic languages")) == (True, False)
        assert outcome.warnings == [UNRECORDED]

        erase(session, "copy")
        assert erase(session, "people").is_done


def test_a_source_remembers_no_promotion_before_its_upgrade_is_finalized():
    target = new_site()
    fill(source := upgraded_site(RELEASE_0_3, target.world), "people")
    target.follow(source)
    target.has("people", 2)
    assert target.drive(promote("m"), source).is_fenced
    assert source.script(promoting_mirrors, ["people"]) == {}


@pytest.mark.parametrize("is_finalized", [False, True])
def test_an_undelete_keeps_a_failover(monkeypatch, is_finalized):
    monkeypatch.setattr("rafka.operations.backup.topics.failover_epoch", lambda *_: 1000)
    fill(site := upgraded_site(RELEASE_0_3), "people")
    catalogue = back_up(site)
    site.admin("delete_topic", "people")
    if is_finalized:
        site.finalize()
    with SimulatedSession(site) as session:
        restore(session, catalogue, {"people": "people"}, keeps_offsets=True)
        history = session.perform(look_up_histories, ["people"])["people"]
    assert history.failover_epoch == 1000
