"""Random transactional requests, of current producers and of zombies, get the same answers as from Apache Kafka.

The program leaves out the differences that docs/reference/differences.md lists.
"""

from copy import copy

import pytest

from rafka.core.api.add_partitions_to_txn_request import AddPartitionsToTxnRequest
from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.list_transactions_request import ListTransactionsRequest
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.errors import ErrorCode
from tests.clients.support import create, until
from tests.core.coordinator.transaction.producer import (
    RawProducer,
    commit_plain,
    fetch_offset,
    partition_codes,
    read_committed,
)
from tests.jvm.differential.harness import SEEDS, compare
from tests.jvm.support import MARKS

pytestmark = MARKS
STEPS = 250
RETRIABLE = (
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.NOT_COORDINATOR,
)


def start(producer, timeout_ms=600_000, version=5):
    return until(
        lambda: [code] if (code := producer.init(timeout_ms, version)) not in RETRIABLE else [], "an epoch"
    )[0]


def restart(producer):
    producer.id = producer.epoch = -1
    return start(producer)


def bump(producer, version):
    state = producer.describe()
    if state.transaction_state == "Ongoing" and state.producer_epoch != producer.epoch:
        return None  # Kafka lets the zombie abort its successor's transaction
    return start(producer, version=version)


def settled(producer):
    until(lambda: not producer.describe().transaction_state.startswith("Prepare"), "the markers are written")
    state = producer.describe()
    partitions = sorted(
        index if one.topic == producer.topic else -1 for one in state.topics for index in one.partitions
    )
    return state.transaction_state, state.producer_epoch, partitions, state.transaction_start_time_ms > 0


def verify(producer, index):
    request = AddPartitionsToTxnRequest(transactions=[producer.addition(index, verify_only=True)])
    return partition_codes(producer.ask(request, 5).results_by_transaction[0].topic_results)


def listing(producer, random):
    states = random.sample(
        ["Ongoing", "Empty", "CompleteAbort", "CompleteCommit", "ongoing"], random.randrange(3)
    )
    pattern = random.choice([None, "", ".*-a", "-a", "("])
    request = ListTransactionsRequest(
        state_filters=states, producer_id_filters=[producer.id], transactional_id_pattern=pattern
    )
    response = producer.ask(request, 2)
    return (
        states,
        pattern,
        response.error_code,
        response.unknown_state_filters,
        [one.transaction_state for one in response.transaction_states],
    )


def calls(producer, random, step, topic_id):
    """Return the weight and the action of each call, by its description."""
    ask, name, index = producer.ask, producer.topic, random.choice([0, 0, 0, 1, 1, 1, 9])
    old, is_old = random.randrange(4), producer.protocol == 1
    version = random.choice([3, 4] if is_old else [5, 6])
    member = {"generation_id_or_member_epoch": 3, "member_id": "m"}
    return {
        "restart": (2, lambda: restart(producer)),
        "bump": (1, lambda: bump(producer, 3 + old % 3)),
        "bad timeout": (0.3, lambda: start(producer, random.choice([0, -1, 900_001]))),
        f"send {index}": (8, lambda: producer.send(index, b"%d" % step)),
        f"produce {index}": (2, lambda: producer.produce(index, b"%d" % step)),
        f"add {index} v{old}": (is_old, lambda: producer.add(*{0, index}, version=old)),
        f"verify {index}": (1, lambda: verify(producer, index)),
        f"add offsets v{old}": (2 * is_old, lambda: producer.add_offsets(name, old)),
        f"offset {index} v{version}": (
            3,
            lambda: producer.commit_offset(name, index, step, version, topic_id),
        ),
        f"old offset {index} v{old}": (is_old, lambda: producer.commit_offset(name, index, step, old)),
        f"stranger's offset v{version}": (
            1,
            lambda: producer.commit_offset(name, 0, step, version, topic_id, **member),
        ),
        f"plain offset {index}": (1, lambda: commit_plain(ask, name, name, index, step)),
        "delete group": (0.4, lambda: ask(DeleteGroupsRequest(groups_names=[name]), 2).results[0].error_code),
        "commit": (4, lambda: producer.end(True, old if is_old else 5)),
        "abort": (2, lambda: producer.end(False)),
        "list": (1, lambda: listing(producer, random)),
        "read": (2, lambda: read_committed(ask, name, index % 2)),
        "fetch offset": (
            3,
            lambda: [fetch_offset(ask, name, name, index, stable=one) for one in (True, False)],
        ),
    }


def transactions(wire, random, name):
    create(wire.address, name, 2, retention_ms=-1)
    wire.await_metadata()
    topic_id = wire.ask(MetadataRequest(topics=[MetadataRequestTopic(name=name)])).topics[0].topic_id
    wire.find_coordinator(name)
    until(lambda: fetch_offset(wire.ask, name, name, 0) == -1, "the groups are loaded")
    producers = [
        RawProducer(wire.ask, f"{name}-{letter}", name, protocol) for letter, protocol in (("a", 1), ("b", 2))
    ]
    for producer in producers:
        wire.find_coordinator(producer.name, 1)
        yield start(producer)
    until(lambda: not wire.ask(ListTransactionsRequest()).error_code, "all transactions are loaded")
    earlier = []
    for step in range(STEPS):
        producer = random.choice(producers)
        earlier.append(copy(producer))
        if random.random() < 0.15:
            producer = copy(random.choice(earlier[-12:]))
            producer.id += random.choice([0, 0, 0, 1 << 40])
        table = calls(producer, random, step, topic_id)
        (call,) = random.choices(list(table), [weight for weight, _ in table.values()])
        sender = f"protocol {producer.protocol}, epoch {producer.epoch}{', wrong id' * (producer.id >> 40)}"
        yield sender, call, table[call][1](), producer.epoch, settled(producer)


@pytest.mark.parametrize("seed", SEEDS)
def test_transactional_requests_get_kafkas_answers(apache, bootstrap, seed):
    steps = compare(transactions, seed, apache, bootstrap)
    assert ("commit", ErrorCode.NONE) in [step[1:3] for step in steps[2:]]


def resumed_commits(wire, _random, name):
    """Flink commits a checkpoint's transactions again when it resumes, by a producer that knows only protocol 1."""
    create(wire.address, name, retention_ms=-1)
    wire.await_metadata()
    producer = RawProducer(wire.ask, name, name, 2)
    wire.find_coordinator(name, 1)
    for was_committed in (False, True):
        assert restart(producer) == ErrorCode.NONE
        producer.send(0, b"%d" % was_committed)
        resumed = copy(producer)
        resumed.protocol = 1
        if was_committed:
            assert producer.end(True, 5) == ErrorCode.NONE
        for _ in range(2):
            settled(producer)
            yield resumed.end(True, 4), settled(producer), read_committed(wire.ask, name, 0)


def test_a_commit_that_flink_repeats_gets_kafkas_answers(apache, bootstrap):
    codes = [code for code, *_ in compare(resumed_commits, 0, apache, bootstrap)]
    assert codes == [ErrorCode.NONE] * 2 + [ErrorCode.PRODUCER_FENCED] * 2
