"""Keys, holds and erasures follow the data into its copies, in simulated clusters."""

from math import inf

import pytest

from rafka.admin.erasure.search import stored_records
from rafka.admin.mirrors.failover import fail_over
from rafka.admin.mirrors.procedure import status_of
from rafka.admin.mirrors.promotion import erasure_findings
from rafka.client.batches import fetch
from rafka.client.errors import NotAuthorized
from rafka.client.mirror_status import alter_mirror
from rafka.client.protections import create_derived_topic, look_up_protections
from rafka.client.reports import topic_scan
from rafka.client.security.readers import exposed_topics
from rafka.core.api.fetch_response import PartitionData
from rafka.core.backup import erasures
from rafka.core.backup.metadata import image_of
from rafka.core.backup.points import read_state
from rafka.core.backup.protections import (
    expired_tenants,
    later_protections,
    newest_image,
    suspend_tenant_expiry,
)
from rafka.core.backup.reads import DamagedBackup
from rafka.core.config.resource_types import BROKER
from rafka.core.errors import RafkaError
from rafka.core.metadata.mirrors.model import MirrorAction
from rafka.core.metadata.topics.names import AUDIT_TOPIC
from rafka.core.security.acl.model import Acl, AclOperation, ResourceType
from rafka.core.tenant.image import TENANT
from rafka.sql.views.changes import create_query
from tests.admin.cases import Erase, erase, fill, new_site, restore, view_of
from tests.admin.cluster_state import denied, mirrored, state_of
from tests.admin.simulated import SimulatedSession, back_up, reader_of
from tests.mirrors.steps import follow_back

pytestmark = pytest.mark.simulator


def test_the_topics_of_a_view_of_a_view_inherit_the_key():
    site = new_site(encryption_keys="first=" + "a" * 64)
    fill(site, "people", **{"encryption.key": "first"})
    with SimulatedSession(site) as session:
        assert not create_query(session.catalog(), view_of("people", "near"))
        assert not create_query(session.catalog(), view_of("near", "far"))
        protections = session.perform(look_up_protections, None)
    assert {name for name, topic in protections.items() if not topic.is_encrypted} == {"_rafka_views"}
    assert protections["far-failed"].origins == ["near", "people"]


def test_an_erasure_says_that_a_copy_may_be_hidden_from_its_user():
    case = Erase(site := new_site(), "people")
    with (
        denied(site, ResourceType.TOPIC, case.copy, AclOperation.DESCRIBE),
        SimulatedSession(site) as session,
    ):
        assert [copy.name for copy in case.run(session)] == ["hidden copies"]


def test_an_erasure_reaches_a_restored_copy():
    fill(site := new_site(), "people")
    with SimulatedSession(site) as session:
        restore(session, back_up(site), {"people": "copy"})
        erase(session, "people")
    assert site.values("copy") == [b"Bob"]


def test_a_person_who_is_erased_after_an_undelete_stays_erased_in_a_restore_of_the_first_topic():
    fill(site := new_site(), "people")
    catalogue = back_up(site)
    site.admin("delete_topic", "people")
    with SimulatedSession(site) as session:
        restore(session, catalogue, {"people": "people"}, keeps_offsets=True)
        erase(session, "people")
        site.admin("delete_topic", "people")
        restore(session, back_up(site), {"people": "again"}, catalogue.points[-1])
    assert site.values("again") == [b"Bob"]


@pytest.mark.parametrize("is_last_with_erasures", [False, True])
def test_a_damaged_later_point_stops_a_restore_only_if_erasures_may_be_lost(
    monkeypatch, is_last_with_erasures
):
    def add_points(count):
        for _ in range(count):
            site.write("busy", b"more")
            site.world.pass_time(400)

    def read_unless_damaged(point):
        if point == damaged:
            raise DamagedBackup("damaged", point.name)
        return read_state(point)

    fill(site := new_site(), "people")
    fill(site, "busy")
    first = back_up(site)
    site.admin("delete_topic", "people")
    add_points(20)
    with SimulatedSession(site) as session:
        restore(session, first, {"people": "people"}, keeps_offsets=True)
        erase(session, "people")
        add_points(2)
        site.admin("delete_topic", "people")
        add_points(2)
        catalogue = back_up(site)
        run = reader_of(site).run
        points = [
            point for point in catalogue.points if image_of(run(read_state(point)).metadata).topic("people")
        ]
        damaged = points[-1 if is_last_with_erasures else -2]
        monkeypatch.setattr(erasures, "read_state", read_unless_damaged)
        if is_last_with_erasures:
            with pytest.raises(DamagedBackup):
                restore(session, catalogue, {"people": "again"}, first.points[-1])
        else:
            restore(session, catalogue, {"people": "again"}, first.points[-1])
            assert site.values("again") == [b"Bob"]


@pytest.mark.parametrize("state", ["_rafka_view-gone-00000000-rows-changelog", "gone-counts-changelog"])
def test_an_erasure_names_the_state_of_a_program_that_is_gone(state):
    fill(site := new_site(), "people")
    with SimulatedSession(site) as session:
        session.perform(lambda _: create_derived_topic(state, ["people"], 1, {}))
        outcome = erase(session, "people")
    assert [copy.name for copy in outcome.remaining] == [f"topic {state}"]
    assert (outcome.is_done, outcome.has_failed) == (False, True)


def test_the_erasures_that_a_paused_mirror_lacks_are_found():
    east, west = mirrored()
    west.script(alter_mirror, "m", MirrorAction.PAUSE)
    with SimulatedSession(east) as session:
        erase(session, "people")
    with SimulatedSession(west) as session:
        (finding,) = session.drive(erasure_findings(session.drive(status_of("m"), east), ()), east)
    assert "lacks 1 erasure" in finding.detail


def test_a_team_has_its_own_catalogue_and_an_erasure_finds_its_views():
    fill(site := new_site(), "people")
    with SimulatedSession(site) as session:
        create_query(session.catalog("sales"), view_of("people", "totals"))
        erase(session, "people")
        assert not session.catalog().definitions()
        assert list(session.catalog("sales").contents().replacements) == ["totals"]


def test_a_view_of_a_forbidden_topic_is_refused():
    fill(site := new_site(), "people")
    with denied(site, ResourceType.TOPIC, "people", AclOperation.READ), SimulatedSession(site) as session:
        before = state_of(site)
        with pytest.raises(RafkaError, match="you lack Read"):
            create_query(session.catalog(), view_of("people", "second"))
        assert state_of(site) == before


@pytest.mark.parametrize("parent", ["people", "middle"])
def test_a_hold_on_a_fork_is_named_to_the_user_whose_erasure_it_blocks(parent):
    fill(site := new_site(), "people", **{"remote.storage.enable": "true"})
    site.admin("create_topic", "middle", configs={"fork.of": "people"})
    site.admin("create_topic", "created", configs={"fork.of": parent, "legal.hold": "no-erasure"})
    site.admin("create_topic", "altered", configs={"fork.of": parent})
    site.admin("alter_configs", "altered", {"legal.hold": "preserve"})
    with SimulatedSession(site) as session:
        with pytest.raises(RafkaError, match=r"Its fork altered is under a legal hold.*created"):
            erase(session, "people")
        for fork in ("created", "altered"):
            site.admin("alter_configs", fork, {"legal.hold": "false"})
        assert erase(session, "people").is_done
    assert site.values("people") == [b"Bob"]


def test_a_reader_cannot_block_erasures():
    fill(site := new_site(), "people", **{"remote.storage.enable": "true"})
    with denied(site, ResourceType.CLUSTER, "kafka-cluster", AclOperation.ALTER_CONFIGS):
        with pytest.raises(NotAuthorized, match="AlterConfigs"):
            site.admin("create_topic", "fork", configs={"fork.of": "people", "legal.hold": "no-erasure"})
        site.admin("create_topic", "fork", configs={"fork.of": "people"})
        with pytest.raises(NotAuthorized, match="AlterConfigs"):
            site.admin("alter_configs", "fork", {"legal.hold": "preserve"})


def test_an_erasure_reaches_a_restored_copy_after_a_failover():
    east, west = mirrored()
    with SimulatedSession(east) as session:
        restore(session, back_up(east), {"people": "copy"})
    west.has("copy", 2)
    west.drive(fail_over("m"))
    with SimulatedSession(west) as session:
        erase(session, "people")
    assert west.values("copy") == [b"Bob"]


@pytest.mark.parametrize(
    ("readers", "exposed"),
    [
        ({}, set()),
        ({"people": ["hr"]}, {"people"}),
        ({"logs": ["hr"]}, set()),
        ({"logs": ["hr"], "people": ["hr", "audit"]}, set()),
        ({"logs": ["hr", "sales"], "people": ["hr"]}, {"people"}),
        ({"logs": ["*"], "people": ["hr"]}, {"people"}),
    ],
)
def test_a_topic_is_exposed_by_a_log_that_has_further_readers(readers, exposed):
    site = new_site()
    for topic, users in readers.items():
        site.admin(
            "create_acls",
            [Acl(f"User:{user}", AclOperation.READ, ResourceType.TOPIC, topic) for user in users],
        )
    assert site.script(lambda _: exposed_topics("logs", ["people"])) == exposed
    with denied(site, ResourceType.CLUSTER, "kafka-cluster", AclOperation.DESCRIBE):
        assert site.script(lambda _: exposed_topics("logs", ["people"])) is None


def test_holds_are_reserved_for_the_administrators_of_the_cluster():
    fill(site := new_site(), "people", **{"legal.hold": "no-erasure"})
    with denied(site, ResourceType.CLUSTER, "kafka-cluster", AclOperation.ALTER_CONFIGS):
        site.admin("alter_configs", "people", {"retention.ms": "-1"})
        with pytest.raises(NotAuthorized):
            site.admin("alter_configs", "people", {"legal.hold": None})
        with pytest.raises(NotAuthorized):
            site.admin("create_topic", "other", configs={"legal.hold": "preserve"})


def test_the_audit_log_names_new_views_and_the_sources_of_mirrors():
    site = new_site(audit_log_enable="true")
    fill(site, "people")
    with SimulatedSession(site) as session:
        create_query(session.catalog(), view_of("people", "totals"))
    site.script(alter_mirror, "m", MirrorAction.CREATE, {"bootstrap.servers": site.servers[0]})
    site.world.pass_time(2000)
    entries = b"".join(site.values(AUDIT_TOPIC)).decode().replace("\\", "")
    assert '{"keys":["totals"]}' in entries
    assert '"action":"create"' in entries
    assert f'"value":"{site.servers[0]}"' in entries


@pytest.mark.parametrize("is_erased_first", [True, False])
def test_a_failback_does_not_save_the_records_of_an_erased_person(is_erased_first):
    east, west = mirrored()
    west.drive(fail_over("m"))
    east.write("people", (b"ada", b"never copied"), (b"cy", b"Cy"))
    with SimulatedSession(west) as session:
        steps = [lambda: erase(session, "people"), lambda: follow_back(east, west)]
        for step in steps if is_erased_first else reversed(steps):
            step()
    east.until(lambda: (east.values("people"), east.values("people.unmirrored")) == ([b"Bob"], [b"Cy"]))


def test_a_restore_names_the_settings_that_were_tightened_after_its_point():
    def backed_up_image():
        return reader_of(site).run(newest_image(back_up(site)))

    fill(site := new_site(), "people")
    fill(site, "shortened")
    site.admin("alter_configs", "trial", {"id": "new", "ttl.ms": "3600000"}, kind=TENANT)
    old = backed_up_image()
    site.admin("alter_configs", "people", {"retention.ms": "-1", "confluent.key.schema.validation": "true"})
    site.admin("alter_configs", "shortened", {"retention.ms": "3600000"})
    site.admin("alter_configs", "", {"topic.floors": "retention.ms:1000"}, kind=BROKER)
    site.admin("alter_configs", "trial", {"ttl.ms": "7200000"}, kind=TENANT)
    changes = later_protections(old, backed_up_image(), allows_everyone=False)
    assert {change.text for change in changes} == {
        "the cluster got topic.floors=retention.ms:1000",
        "the lifetime of the tenant trial was extended",
        "the topic people got confluent.key.schema.validation=true",
        "the topic people got retention.ms=-1",
    }
    assert suspend_tenant_expiry(old) == ["trial"]
    assert not expired_tenants(old, inf)


@pytest.mark.parametrize("high_watermark", [0, 99, None])
def test_one_fetch_without_records_does_not_end_the_search_for_a_key(monkeypatch, high_watermark):
    def fetch_nothing_once(topology, position, limits):
        if (position.place.topic, limits.partition_bytes) != ("people", topic_scan.FETCH_BYTES):
            return (yield from fetch_once(topology, position, limits))
        monkeypatch.undo()
        return None if high_watermark is None else PartitionData(high_watermark=high_watermark)

    fill(site := new_site(), "people")
    fetch_once = fetch._fetch_once
    monkeypatch.setattr(fetch, "_fetch_once", fetch_nothing_once)
    with SimulatedSession(site) as session:
        assert [occurrence.records for occurrence in erase(session, "people").occurrences] == [1]
    assert fetch._fetch_once is fetch_once


def test_a_search_fails_while_a_broker_withholds_old_records():
    fill(site := new_site(), "people")
    site.admin("alter_configs", "", {"log.read.check.bytes.per.second": "0"}, kind=BROKER)
    site.hosts[0].stop()
    site.serve()
    with SimulatedSession(site) as session:
        with pytest.raises(RafkaError, match="has not delivered offset 0"):
            list(stored_records(session, "people"))
        site.admin("alter_configs", "", {"log.read.check.bytes.per.second": None}, kind=BROKER)
        assert len(list(stored_records(session, "people"))) == 2
