"""Random programs of share consumers get the same answers from Apache Kafka and Rafka.

They avoid the differences that docs/reference/differences.md lists.
"""

import time

import pytest

from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.describe_groups_request import DescribeGroupsRequest
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.offset_delete_request import OffsetDeleteRequest
from rafka.core.api.offset_fetch_request import OffsetFetchRequest
from rafka.core.api.share_group_describe_request import ShareGroupDescribeRequest
from rafka.core.errors import ErrorCode
from rafka.core.record.builder import build_batch
from rafka.core.share.acknowledgements import ACCEPT, RELEASE, RENEW
from tests.clients.support import until
from tests.core.node.share.sharing import Worker
from tests.jvm.differential.harness import SEEDS, compare
from tests.jvm.support import MARKS

pytestmark = MARKS

BAD_HEARTBEATS = (
    {"member_epoch": 99},
    {"member_epoch": -2},
    {"member_id": "nobody"},
    {"member_id": "nobody", "member_epoch": -1},
    {"member_id": ""},
    {"rack_id": ""},
    {"member_epoch": 0, "subscribed_topic_names": []},
)
BAD_FETCHES = (
    {"share_session_epoch": 999},
    {"share_session_epoch": 1, "member_id": "nobody"},
    {"share_session_epoch": -1, "member_id": "nobody"},
    {"share_session_epoch": 0, "member_id": ""},
    {"share_session_epoch": 0, "member_id": "m" * 37},
    {"share_session_epoch": 0, "group_id": None},
)


def batch(count):
    return build_batch([b"job"] * count, timestamp=time.time_ns() // 1_000_000)


def views(wire, name):
    (group,) = wire.ask(
        ShareGroupDescribeRequest(group_ids=[name], include_authorized_operations=True)
    ).groups
    members = sorted((one.member_id, one.rack_id, one.client_id, one.client_host) for one in group.members)
    yield group.error_code, group.group_state, group.assignor_name, group.authorized_operations, members
    yield [one for one in wire.ask(ListGroupsRequest(types_filter=["share"])).groups if one.group_id == name]
    yield "DescribeGroups", wire.ask(DescribeGroupsRequest(groups=[name])).groups[0].error_code
    yield "OffsetFetch", wire.ask(OffsetFetchRequest(group_id=name, topics=None), 7).error_code
    yield "OffsetDelete", wire.ask(OffsetDeleteRequest(group_id=name)).error_code


def step(worker, held, random):
    """Make one call. held: the offsets that this worker has acquired."""
    action = random.choice(["fetch"] * 3 + ["acknowledge"] * 6 + ["produce", "stray", "malformed", "bad"])
    if action == "fetch" or not held:
        worker.produce(batch(random.randint(1, 4)))  # so that Kafka need not wait
        count = random.randint(1, 5)
        acquired = worker.fetch(max_records=count, share_acquire_mode=1, max_wait_ms=20_000, min_bytes=1)
        held.update(acquired)
        return "fetch", worker.member_id, count, acquired
    first = random.choice(sorted(held))
    if action == "produce":
        return action, worker.produce(batch(random.randint(1, 4)))
    if action == "stray":
        return action, worker.acknowledge((first, first + 1000, ACCEPT))
    if action == "malformed":
        acks = random.choice(
            [(first, first - 1, 1), (first, first), (first, first, 9), (first, first, RENEW)]
        )
        return action, acks, worker.acknowledge(acks)
    if action == "bad":
        fields = random.choice(BAD_FETCHES)
        return action, fields, worker.fetch(**fields)
    last = first + (first + 1 in held or first + 1 < max(held))
    kinds = [random.choice([0, 1, 2, RELEASE, 3, RENEW]) for _ in range(first, last + 1)]
    code = worker.acknowledge((first, last, *kinds), is_renew_ack=RENEW in kinds)
    held -= {offset for offset, kind in enumerate(kinds, first) if kind != RENEW and not code}
    return action, worker.member_id, first, kinds, code


def share(wire, random, name):
    topic = CreatableTopic(name=name, num_partitions=1, replication_factor=1)
    topic_id = wire.ask(CreateTopicsRequest(topics=[topic], timeout_ms=30_000)).topics[0].topic_id
    first, second = workers = [Worker(wire, name, topic_id, member_id) for member_id in "ab"]
    first.configure(share_auto_offset_reset="earliest", share_delivery_count_limit="2")
    wire.await_metadata()
    wire.find_coordinator(name)
    until(lambda: not first.produce(batch(3)), "the topic has a leader")
    until(lambda: first.delete_offsets() == ErrorCode.GROUP_ID_NOT_FOUND, "the coordinator has loaded")
    yield from views(wire, name)
    yield first.heartbeat().member_epoch, first.assigned
    until(
        lambda: [one.heartbeat() and one.assigned for one in workers] == [[0], [0]], "both have the partition"
    )
    yield first.offsets(), [first.heartbeat(**fields).error_code for fields in BAD_HEARTBEATS]
    yield from views(wire, name)
    yield first.fetch(max_records=2, max_wait_ms=20_000, min_bytes=1)
    held = {first: {0, 1, 2}, second: set()}
    for worker in random.choices(workers, k=80):
        yield step(worker, held[worker], random)
    deletion = DeleteGroupsRequest(groups_names=[name])
    yield (
        first.offsets()[0][1],
        first.reset(0),
        first.delete_offsets(),
        wire.ask(deletion).results[0].error_code,
    )
    yield [(one.close(), one.close(), one.heartbeat(member_epoch=-1)) for one in workers]
    yield from views(wire, name)
    yield first.reset(2), first.reset(2, index=1), first.offsets()
    yield first.delete_offsets(), first.delete_offsets(), first.offsets()
    yield [wire.ask(deletion).results[0].error_code for _ in range(2)]


@pytest.mark.parametrize("seed", SEEDS)
def test_share_consumers_get_kafkas_answers(seed, apache, bootstrap):
    assert len(compare(share, seed, apache, bootstrap)) > 80
