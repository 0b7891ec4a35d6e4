"""What `legal.hold=preserve` keeps from being deleted, and that `legal.hold=no-erasure` keeps its narrower meaning."""

import pytest

from rafka.core.api.create_topics_request import CreatableTopicConfig
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.errors import ErrorCode
from rafka.core.node.requests.list_offsets import EARLIEST
from rafka.core.record.builder import Record, build_batch
from rafka.core.tenant.names import prefix_for
from rafka.sim.tenants.client import creation
from tests.core.node.datapath.fetching import values
from tests.core.node.erasure.erasing import erase
from tests.core.node.tiering.tiered import CHECK_MS, LOCAL_START, VALUES, Tiered, time_of
from tests.core.node.topic_steps import alter
from tests.core.tenant.tenant_world import TenantWorld, create

ALPHA = prefix_for("alpha", 1)
LOCAL = {"remote_storage_enable": "false", "local_retention_bytes": "-2"}


def deletion(world):
    request = DeleteTopicsRequest(topics=[DeleteTopicState(name="jobs")], timeout_ms=1000)
    return world.connect().ask(request).responses[0]


@pytest.mark.parametrize("limit", [{"retention_ms": "1"}, {"retention_bytes": "1"}], ids=["time", "size"])
@pytest.mark.parametrize("kind", [LOCAL, {}], ids=["local", "tiered"])
def test_retention_waits_until_the_hold_is_lifted(kind, limit):
    world = Tiered(kind | limit | {"legal_hold": "preserve"}).fill()
    world.restart()
    world.wait(10 * CHECK_MS)
    assert world.read() == VALUES
    if kind is not LOCAL:  # the disks still drop what the store has
        assert world.log.log_start_offset >= LOCAL_START
    assert world.alter(legal_hold="no-erasure") is None
    world.wait(10 * CHECK_MS)
    assert world.listed(EARLIEST) >= LOCAL_START


def test_compaction_waits_until_the_hold_is_lifted():
    compacted = {"cleanup_policy": "compact", "min_cleanable_dirty_ratio": "0", "legal_hold": "preserve"}
    world = Tiered(LOCAL | compacted, log_cleaner_backoff_ms=str(CHECK_MS))
    for offset, value in enumerate(VALUES):
        assert not world.admin.produce(build_batch([Record(b"key", value)], timestamp=time_of(offset)), 0)
    world.wait(10 * CHECK_MS)
    assert world.read() == VALUES
    assert world.alter(legal_hold="false") is None
    world.wait(10 * CHECK_MS)
    assert VALUES[0] not in values(world.fetch(0))


@pytest.mark.parametrize("kind", [LOCAL, {}], ids=["local", "tiered"])
def test_every_request_that_would_delete_records_is_refused(kind):
    world = Tiered(kind).fill()
    assert world.alter(legal_hold="PRESERVE") is None
    assert world.delete_before(5) == -ErrorCode.POLICY_VIOLATION
    assert erase(world, b"ada", topic="jobs").error_code == ErrorCode.POLICY_VIOLATION
    assert "legal.hold=preserve" in deletion(world).error_message
    if kind is not LOCAL:
        refusal = world.alter(remote_storage_enable="false", remote_log_delete_on_disable="true")
        assert "legal.hold=preserve" in refusal
    assert world.read() == VALUES

    assert world.alter(legal_hold="No-Erasure") is None
    assert world.delete_before(5) == 5
    assert not deletion(world).error_code


def test_an_unknown_kind_of_hold_is_refused():
    assert "no-erasure, preserve" in Tiered().alter(legal_hold="all")


def test_a_tenant_with_a_preserved_topic_is_neither_deleted_nor_expires():
    world = TenantWorld("alpha")
    create(world.enter("alpha"), "t")
    assert alter(world.connect(), ALPHA + "t", legal_hold="preserve") is None
    assert "The topic t has legal.hold=preserve" in world.change("alpha", id=None).error_message
    world.change("alpha", {"ttl.ms": 1000})
    world.wait(5000)
    assert ALPHA + "t" in world.node.image.topics
    assert alter(world.connect(), ALPHA + "t", legal_hold="false") is None
    world.wait(2000)
    assert ALPHA + "t" not in world.node.image.topics


def test_a_new_hold_names_its_kind_and_a_stored_one_keeps_its_meaning():
    world = TenantWorld("alpha")
    client = world.connect()
    create(client, "t")
    request = creation("held", 1)
    request.topics[0].configs = [CreatableTopicConfig(name="legal.hold", value=" TRUE")]
    assert "legal.hold=preserve" in client.ask(request).topics[0].error_message
    assert "legal.hold=no-erasure" in alter(client, "t", legal_hold="true")
    assert "legal.hold" not in world.node.image.own_config("t")

    assert alter(client, "t", legal_hold="no-erasure") is None
    assert world.node.image.own_config("t")["legal.hold"] == "true"  # as every earlier release stores it
    assert alter(client, "t", retention_ms="5") is None
    assert alter(client, "t", legal_hold="true") is None  # tools write back what they have read
    assert not world.node.image.log_config("t").is_preserved

    assert alter(client, "t", legal_hold="preserve") is None
    assert "legal.hold=no-erasure" in alter(client, "t", legal_hold="true")


def test_only_the_provider_places_and_lifts_a_preserving_hold_in_a_tenant():
    world = TenantWorld("alpha")
    tenant = world.enter("alpha")
    request = creation("held", 1)
    request.topics[0].configs = [CreatableTopicConfig(name="legal.hold", value="preserve")]
    assert tenant.ask(request).topics[0].error_code == ErrorCode.POLICY_VIOLATION
    create(tenant, "t")
    assert "operator" in alter(tenant, "t", legal_hold="preserve")
    assert alter(tenant, "t", legal_hold="no-erasure") is None

    assert alter(world.connect(), ALPHA + "t", legal_hold="preserve") is None
    for lifted in ("false", "no-erasure", None):
        assert "operator" in alter(tenant, "t", legal_hold=lifted)
    assert alter(tenant, "t", retention_ms="5") is None
    assert world.node.image.own_config(ALPHA + "t")["legal.hold"] == "preserve"


@pytest.mark.parametrize("ceiling", ["false", "true"])
def test_a_ceiling_on_the_hold_forbids_preserve(ceiling):
    world = TenantWorld("alpha")
    create(world.enter("alpha"), "t")
    assert not world.change("alpha", {"topic.ceilings": f"legal.hold:{ceiling}"}).error_code
    assert f"at most {ceiling}" in alter(world.connect(), ALPHA + "t", legal_hold="preserve")
    for bounds in ("topic.ceilings", "topic.floors"):
        assert "false or true" in world.change("alpha", {bounds: "legal.hold:preserve"}).error_message
