"""Forks of a tiered topic: what they have, what they share, and what happens to them when the parent changes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.client.receipts import parse_document
from rafka.core.api.create_partitions_request import CreatePartitionsRequest, CreatePartitionsTopic
from rafka.core.api.offset_for_leader_epoch_request import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from rafka.core.config.security.encryption import KEY_IDS
from rafka.core.coordinator.extents import shard
from rafka.core.coordinator.extents.forks import next_step
from rafka.core.coordinator.extents.records import ListHead
from rafka.core.effects import StoreEffect
from rafka.core.errors import ErrorCode
from rafka.core.node.requests.list_offsets import EARLIEST, LATEST
from rafka.core.receipts.documents import ProofKind
from rafka.core.receipts.requests import proof_request
from rafka.core.record.batch import Header
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker, build_marker
from rafka.core.store.extents import Extent, Extents
from rafka.core.store.failures import StoreFailure
from tests.core.node.datapath.fetching import values
from tests.core.node.datapath.producing import producing
from tests.core.node.erasure.erasing import erase, pending
from tests.core.node.security.acl_cases import AclWorld, acl
from tests.core.node.tiering.clients import create, fetch, fork, image, read, write
from tests.core.node.tiering.tiered import (
    BATCH_BYTES,
    CHECK_MS,
    VALUES,
    Tiered,
    delete,
    ends,
    report,
    time_of,
)
from tests.core.node.topic_steps import A, B, alter
from tests.core.tenant.tenant_world import TenantWorld

TAIL_BYTES = 4 * BATCH_BYTES + 2


def test_a_fork_has_all_records_and_only_the_tail_is_uploaded_for_it():
    world = Tiered().fill()
    assert fork(world) is None
    assert (ends(world), world.store.requests["put"], world.store.requests["get"]) == ([4, 8, 12], 3, 0)
    assert (write(world, "copy", b"own"), write(world, "jobs", b"later")) == (12, 12)
    world.restart()
    world.wait(CHECK_MS)
    assert (read(world, "copy"), read(world, "jobs")) == ([*VALUES, b"own"], [*VALUES, b"later"])
    assert world.listed(time_of(5), "copy") == 5
    assert image(world).own_config("copy") == image(world).own_config("jobs")


@pytest.mark.parametrize(
    "order", [("jobs", "copy", "third"), ("third", "copy", "jobs"), ("copy", "jobs", "third")]
)
def test_an_object_lives_until_the_last_topic_that_names_it_is_deleted(order):
    world = Tiered().fill()
    assert (fork(world), fork(world, "third", "copy")) == (None, None)
    for index, name in enumerate(order):
        assert all(read(world, one) == VALUES for one in order[index:])
        assert sum(report(world).billed_bytes().values()) == 8 * BATCH_BYTES + TAIL_BYTES
        assert not delete(world, name)
        world.wait(CHECK_MS)
        world.restart()
        world.wait(CHECK_MS)
    lists = world.service.collector.shard
    assert (world.store.names, lists.lists, lists.object_bytes) == ([], {}, 0)


def test_each_topic_has_its_own_retention_and_pays_for_what_only_it_keeps():
    world = Tiered().fill()
    assert fork(world) is None
    assert report(world, only_tiered=True).billed_bytes() == {"copy": 0, "jobs": 8 * BATCH_BYTES + TAIL_BYTES}
    assert world.delete_before(9) == 9
    world.wait(CHECK_MS)
    assert (read(world, "copy"), ends(world)) == (VALUES, [4, 8, 12])
    assert report(world, only_tiered=True).billed_bytes() == {
        "copy": 8 * BATCH_BYTES,
        "jobs": TAIL_BYTES,
    }
    assert (fork(world, "late"), world.listed(EARLIEST, "late")) == (None, 9)
    assert alter(world.connect(), "copy", retention_bytes=str(4 * BATCH_BYTES + TAIL_BYTES)) is None
    world.wait(3 * CHECK_MS)
    assert (world.listed(EARLIEST, "copy"), ends(world)) == (4, [8, 12])


def test_a_fork_waits_for_a_store_that_is_away_and_takes_no_record_meanwhile():
    world = Tiered().fill()
    world.store.failing = StoreFailure.UNAVAILABLE
    assert fork(world) is None
    world.wait(11_000)
    assert write(world, "copy", b"early") == -ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert world.listed(LATEST, "copy") == -ErrorCode.LEADER_NOT_AVAILABLE
    assert "the fork waits until the leader of jobs has uploaded" in str(report(world).problems())
    world.store.failing = None
    world.wait(10_000)
    assert read(world, "copy") == VALUES


def test_a_parent_that_is_deleted_before_the_copy_leaves_the_fork_what_it_had_uploaded():
    world = Tiered().fill()
    world.store.failing = StoreFailure.FULL
    assert (fork(world), delete(world, "jobs")) == (None, 0)
    world.wait(1000)
    assert (read(world, "copy"), ("warning", "fork may lack records") in world.notes) == (VALUES[:8], True)
    assert len(world.service.collector.shard.lists) == 1


def test_a_fork_ends_before_an_open_transaction_and_knows_the_aborts_behind_its_end():
    world = Tiered()
    partition = world.node.partitions.find("jobs", 0)
    batches = [
        build_batch(
            [Record(None, b"%d" % one)], timestamp=time_of(0), transactional=True, producer_id=one, producer_epoch=0,
            base_sequence=0,
        )
        for one in (1, 2)
    ]  # fmt: skip
    abort = TransactionMarker(ProducerIdAndEpoch(1, 0), coordinator_epoch=0, is_commit=False)
    for batch in (*batches, build_marker(abort, time_of(0))):
        world.node.partitions.append(partition, [(memoryview(batch), Header(batch))], world.now)
        world.wait(10)
    assert (fork(world), write(world, "copy", b"own")) == (None, 1)
    old, new = (fetch(world, "copy", offset, isolation_level=1) for offset in (0, 1))
    assert (values(old), [one.producer_id for one in old.aborted_transactions]) == ([b"1"], [1])
    assert (values(new), new.aborted_transactions, new.last_stable_offset) == ([b"own"], [], 2)


def test_a_fork_reads_with_its_parents_keys_and_may_write_with_another():
    world = Tiered(topic={"encryption_key": "a"}, encryption_keys=f"{A},{B}").fill()
    assert "needs encryption.key" in fork(world, encryption_key="")
    assert (fork(world, encryption_key="b"), delete(world, "jobs")) == (None, 0)
    assert [one[0] for one in image(world).own_config("copy")[KEY_IDS].split(",")] == ["b", "a"]
    assert (write(world, "copy", b"own"), read(world, "copy")) == (12, [*VALUES, b"own"])


def test_the_receipts_of_a_fork_begin_with_its_own_records():
    world = Tiered(topic={"receipts": "on"}).fill()
    world.stalled = []
    assert fork(world) is None
    world.wait(2000)
    world.unstall()
    world.wait(2000)
    assert write(world, "copy", b"own") == 12

    def proof(offset):
        request = proof_request(ProofKind.RECEIPT, ("copy", 0), wait_ms=3000, offset=offset)
        return world.connect().ask(request, wait_ms=3000)

    assert parse_document(proof(12).proof)["offset"] == 12
    assert "older than the partition's tree" in proof(3).topics[0].partitions[0].error_message


@pytest.mark.pure
def test_a_long_list_is_copied_in_pages(monkeypatch):
    monkeypatch.setattr(shard, "REMOVALS_MAX", 1)
    world = Tiered().fill()
    assert (fork(world), read(world, "copy")) == (None, VALUES)


def test_partitions_that_are_added_later_begin_empty():
    world = Tiered()
    assert fork(world) is None
    for name in ("jobs", "copy"):
        more = CreatePartitionsTopic(name=name, count=2, assignments=None)
        assert not world.connect().ask(CreatePartitionsRequest(topics=[more])).results[0].error_code
        world.wait(CHECK_MS)
        assert (write(world, name, name.encode(), index=1), write(world, name, b"a")) == (0, 0)


def test_what_cannot_be_forked_is_refused_with_the_remedy():
    world = Tiered()
    world.create("plain")
    assert fork(world, parent="missing") == "There is no topic missing to fork."
    assert "set remote.storage.enable=true on plain" in fork(world, parent="plain")
    assert "parent's 1 partition" in fork(world, partitions=2)
    assert "needs remote.storage.enable" in fork(world, remote_storage_enable="false")
    assert "already exists" in fork(world, "plain")
    assert fork(world) is None
    off = {"remote_storage_enable": "false", "remote_log_delete_on_disable": "true"}
    assert "delete the fork" in alter(world.connect(), "copy", **off)
    assert "Unknown topic config" in alter(world.connect(), "plain", fork_of="jobs")
    assert world.alter(remote_log_copy_disable="true", local_retention_bytes="-2") is None
    assert "remove its remote.log.copy.disable" in fork(world, "other")


def test_an_erasure_reaches_what_forks_have_inherited_and_nothing_of_their_own():
    world = Tiered()

    def send(name, *keys):
        batch = build_batch([Record(key, name.encode() + b" " + key) for key in keys], timestamp=time_of(11))
        world.connect().ask(producing(image(world).topics[name].topic_id, bytes(batch)))

    def shown(name):
        return [value for offset in (0, 3) for value in values(fetch(world, name, offset))]

    send("jobs", b"early", b"late", b"kept")
    assert not erase(world, b"early", topic="jobs").error_code
    assert fork(world) is None
    world.wait(2000)
    assert (fork(world, "third", "copy"), delete(world, "copy")) == (None, 0)
    send("third", b"early", b"late")
    assert shown("third") == [b"jobs late", b"jobs kept", b"third early", b"third late"]
    assert alter(world.connect(), "third", legal_hold="no-erasure") is None
    assert "fork third is under a legal hold" in erase(world, b"late", topic="jobs").error_message
    assert alter(world.connect(), "third", legal_hold="false") is None
    assert not erase(world, b"late", topic="jobs").error_code
    world.wait(2000)
    assert shown("third") == [b"jobs kept", b"third early", b"third late"]


def test_an_erasure_before_or_after_a_fork_leaves_no_object_with_the_key():
    world = Tiered()
    for offset in range(6):
        assert not world.admin.produce(
            build_batch([Record(b"%d" % offset, b"v%d" % offset)], timestamp=time_of(offset))
        )
    world.wait(3 * CHECK_MS)
    assert (ends(world), erase(world, b"0", topic="jobs").error_code, fork(world)) == ([4, 6], 0, None)
    world.wait(2000)
    assert values(fetch(world, "copy", 0)) == [b"v1"]
    assert not erase(world, b"5", topic="jobs").error_code
    world.wait(30_000)
    stored = b"".join(world.store.objects.values())
    assert [value in stored for value in (b"v0", b"v4", b"v5")] == [False, True, False]
    assert (pending(world, "jobs"), pending(world, "copy")) == ({}, {})
    assert (delete(world, "jobs"), values(fetch(world, "copy", 4))) == (0, [b"v4"])


def test_a_consumer_that_has_read_shared_records_finds_no_truncation():
    world = Tiered().fill()
    assert (fork(world), write(world, "copy", b"own")) == (None, 12)
    assert Header(memoryview(bytes(fetch(world, "copy", 0).records))).leader_epoch == 0
    wanted = OffsetForLeaderTopic(topic="copy", partitions=[OffsetForLeaderPartition(leader_epoch=0)])
    (found,) = (
        world.connect().ask(OffsetForLeaderEpochRequest(replica_id=-1, topics=[wanted])).topics[0].partitions
    )
    assert (found.error_code, found.leader_epoch, found.end_offset) == (0, 0, 12)


class WithoutStore:
    """For the decisions of the controller, which need no answer of the store."""

    def perform(self, effect):
        if not isinstance(effect, StoreEffect):
            super().perform(effect)


def test_a_fork_needs_the_right_to_read_its_parent():
    world = type("World", (WithoutStore, AclWorld), {})(remote_storage_url="s3://bucket")
    world.create("jobs", remote_storage_enable="true")
    world.grant(acl("alice", "Topic.Create", "copy"), acl("alice", "Topic.Describe", "jobs"))
    for parent in ("jobs", "missing"):
        assert "needs Read on the topic" in create(world.login("alice"), "copy", fork_of=parent)
    world.grant(acl("alice", "Topic.Read", "jobs"))
    assert create(world.login("alice"), "copy", fork_of="jobs") is None


def test_a_tenant_forks_only_its_own_topics():
    world = type("World", (WithoutStore, TenantWorld), {})("alpha", "beta", remote_storage_url="s3://bucket")
    alpha, beta = world.enter("alpha"), world.enter("beta")
    assert create(alpha, "jobs", remote_storage_enable="true") is None
    stored = next(name for name in image(world).topics if name.endswith(".jobs"))
    assert create(beta, "copy", fork_of="jobs") == "There is no topic jobs to fork."
    for client in (beta, world.connect()):
        assert "stays in its tenant" in create(client, "copy", fork_of=stored)
    assert create(alpha, "copy", fork_of="jobs") is None


@given(
    st.lists(st.tuples(st.sampled_from(["append", "trim", "cut", "step"]), st.integers(1, 9)), max_size=40)
)
def test_a_copy_is_the_parents_list_at_its_last_step_whatever_that_went_through(events):
    source, extents, head, copied, version = ListHead(), Extents(), ListHead(), Extents(), 0
    for kind, number in [("append", 9), *events, *[("step", 0)] * 400]:
        if kind == "append":
            for _ in range(number):
                end, version = source.end_offset + 1 + number % 2, version + 1
                extents.put(
                    Extent(source.end_offset, end, 1, 0, 0, 0, 0, 0, bytes(16), bytes(16), 0, version, 0)
                )
                source = source._replace(end_offset=end)
        elif kind == "trim":
            source = source._replace(start_offset=min(source.start_offset + number, source.end_offset))
            extents.drop_below(source.start_offset)
        elif kind == "cut":
            for _ in range(min(number, len(extents))):
                end = extents.pop(extents.at(len(extents) - 1).end_offset).start_offset
                source = source._replace(start_offset=min(source.start_offset, end), end_offset=end)
        else:
            head, removed, added, is_last = next_step(head, copied, source, extents, 2)
            for extent in removed:
                copied.pop(extent.end_offset)
            for extent in added:
                copied.put(extent)
            if is_last:
                break
    copied.drop_below(head.start_offset)
    assert (is_last, head, copied.rows(0, len(copied))) == (True, source, extents.rows(0, len(extents)))


@pytest.mark.pure
@pytest.mark.parametrize("is_forked_first", [True, False])
def test_a_waiting_fork_does_not_revive_the_records_of_a_parent_whose_tiering_has_ended(
    monkeypatch, is_forked_first
):
    world = Tiered().fill()
    with monkeypatch.context() as unavailable:
        unavailable.setattr(shard.ExtentShard, "_tidied", lambda *_: [])
        unavailable.setattr(shard.ExtentShard, "_refusal", lambda *_: shard.BUSY)
        if is_forked_first:
            assert fork(world) is None
        assert world.alter(remote_storage_enable="false", remote_log_delete_on_disable="true") is None
        assert world.delete_before(10) == 10
        assert world.alter(remote_storage_enable="true") is None
        if not is_forked_first:
            assert fork(world) is None
    world.wait(20 * CHECK_MS)
    assert (world.listed(EARLIEST), world.read(10)) == (10, VALUES[10:])
    assert world.listed(EARLIEST, "copy") == (0 if is_forked_first else 10)
    assert world.listed(LATEST, "copy") == (8 if is_forked_first else 12)  # 8 records had been uploaded
