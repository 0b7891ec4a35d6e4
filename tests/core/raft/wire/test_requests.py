"""The machine's messages survive the wire in every version that can say them, and kio reads the same bytes."""

import io
from pkgutil import resolve_name

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from kio.schema.index import schema_name_map
from kio.serial import entity_reader, entity_writer

from rafka.core.api import APIS
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.message import decode, encode
from rafka.core.metadata.records import encode as metadata_record
from rafka.core.raft import messages as raft
from rafka.core.raft.batch import LEADER_CHANGE, NO_OP, VOTERS, LeaderChange, RaftBatch
from rafka.core.raft.effects import ElectionState
from rafka.core.raft.storage.quorum_state import election_in, election_text
from rafka.core.raft.storage.records import (
    NO_OP_VALUE,
    build_data,
    decoded_all,
    encoded,
    read_snapshot,
    snapshot_bytes,
)
from rafka.core.raft.voters import ReplicaKey, Voter, VoterEndpoint, VoterSet
from rafka.core.raft.wire.requests import TOPIC_ID, LocalReplica, request_body, request_in
from rafka.core.raft.wire.responses import (
    code_of,
    failed,
    leader_in,
    refusal_body,
    response_body,
    response_in,
)
from rafka.core.record.builder import records_of
from rafka.core.stored.no_op_record import NoOpRecord
from rafka.core.types import Uuid

OWN = ReplicaKey(1, Uuid(b"directory-of-one"))
HERE = LocalReplica(
    "cluster", OWN, (VoterEndpoint("CONTROLLER", "host1", 9093), VoterEndpoint("OTHER", "::1", 0))
)
KIO = {}
for _versions in schema_name_map.values():
    for _version, _kinds in _versions.items():
        for _path in _kinds.values():
            KIO.setdefault(_path.partition(":")[2], {})[int(_version)] = _path

ids = st.integers(0, 2**31 - 1)
epochs = st.integers(0, 2**31 - 1)
offsets = st.integers(0, 2**62)
directories = st.binary(min_size=16, max_size=16).filter(any)
keys = st.builds(ReplicaKey, ids, directories)
endpoint = st.builds(
    VoterEndpoint, st.text("ABC", min_size=1), st.text("abc.", max_size=9), st.integers(0, 65535)
)
voters = st.builds(
    Voter, keys, st.lists(endpoint, max_size=3).map(tuple), st.integers(0, 1), st.integers(1, 2)
)
voter_sets = st.lists(voters, min_size=1, max_size=5).map(VoterSet)
snapshots = st.builds(raft.SnapshotId, offsets, epochs)
errors = st.sampled_from([ErrorCode.NONE, ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.NOT_LEADER_OR_FOLLOWER])
leaders = st.integers(-1, 9)
ns = st.integers(0, 10_000).map(lambda ms: ms * 1_000_000)

REQUESTS = {
    52: st.builds(
        lambda key, *rest: raft.VoteRequest(key.id, 1, 7, rest[0], key, OWN, *rest[1:]),
        keys,
        epochs,
        epochs,
        offsets,
        st.booleans(),
    ),
    53: st.builds(lambda sender, epoch: raft.BeginQuorumEpochRequest(sender, 1, 7, epoch, OWN), ids, epochs),
    54: st.builds(
        lambda sender, epoch, preferred: raft.EndQuorumEpochRequest(sender, 1, 7, epoch, tuple(preferred)),
        ids,
        epochs,
        st.lists(keys, max_size=3),
    ),
    1: st.builds(
        lambda key, epoch, *rest: raft.FetchRequest(key.id, 1, 7, epoch, key, *rest),
        keys,
        epochs,
        offsets,
        epochs,
        offsets,
        ns,
    ),
    59: st.builds(
        lambda key, epoch, *rest: raft.FetchSnapshotRequest(key.id, 1, 7, epoch, key, *rest),
        keys,
        epochs,
        snapshots,
        offsets,
        st.integers(1, 2**31 - 1),
    ),
    82: st.builds(
        lambda epoch, voter: raft.UpdateVoterRequest(voter.key.id, 1, 7, epoch, voter), epochs, voters
    ),
}
FIRST = {52: 2, 53: 1, 54: 1, 1: 18, 59: 1, 82: 0}
"""The first version that carries all fields."""


def values_of(batch):
    return [record.value for record in records_of(batch.data)]


def kio_agrees(name, version, data):
    """kio reads these bytes, and writes them."""
    path = KIO.get(name, {}).get(version)
    if path is None:
        return
    cls = resolve_name(path)
    entity, size = entity_reader(cls)(data, 0)
    assert size == len(data)
    again = io.BytesIO()
    entity_writer(cls)(again, entity)
    assert again.getvalue() == data


def travel(key, version, body, kind):
    cls = getattr(APIS[key], kind)
    assert type(body) is cls
    data = encode(body, version)
    kio_agrees(cls.__name__, version, data)
    return decode(cls, version, data)


@pytest.mark.parametrize("key", REQUESTS)
@settings(max_examples=40, deadline=None)
@given(st.data())
def test_a_request_is_the_same_on_the_other_side(key, data):
    message = data.draw(REQUESTS[key])
    for version in range(FIRST[key], APIS[key].last_version + 1):
        body = travel(key, version, request_body(message, HERE), "request")
        assert request_in(body, HERE, 7) == message


def test_older_versions_mean_their_reader():
    asked = raft.VoteRequest(3, 1, 7, 5, ReplicaKey(3, bytes(16)), OWN, 4, 10, pre_vote=False)
    body = travel(52, 0, request_body(asked, HERE), "request")
    assert request_in(body, HERE, 7) == asked
    begin = raft.BeginQuorumEpochRequest(3, 1, 7, 5, OWN)
    assert request_in(travel(53, 0, request_body(begin, HERE), "request"), HERE, 7) == begin
    fetch = raft.FetchRequest(3, 1, 7, 5, ReplicaKey(3, b"d" * 16), 10, 4, 9, 0)
    read = request_in(travel(1, 17, request_body(fetch, HERE), "request"), HERE, 7)
    assert (read.fetch_offset, read.high_watermark) == (10, 2**63 - 1), (
        "a fetch without a high watermark waits for records"
    )


@pytest.mark.parametrize("key", REQUESTS)
@settings(max_examples=10, deadline=None)
@given(st.data())
def test_requests_for_another_quorum_are_refused(key, data):
    body = request_body(data.draw(REQUESTS[key]), HERE)
    body.cluster_id = "another"
    assert request_in(body, HERE, 7) is ErrorCode.INCONSISTENT_CLUSTER_ID
    told = travel(key, FIRST[key], refusal_body(body, ErrorCode.INCONSISTENT_CLUSTER_ID), "response")
    body.cluster_id = None
    assert not isinstance(request_in(body, HERE, 7), ErrorCode)
    asked = data.draw(REQUESTS[key])
    said = response_in(told, asked)
    assert (said.error, said.epoch, said.leader_id) == (ErrorCode.INCONSISTENT_CLUSTER_ID, asked.epoch, -1)
    if hasattr(body, "topics"):
        body.topics[0].partitions *= 2
        assert request_in(body, HERE, 7) is ErrorCode.INVALID_REQUEST
        del body.topics[0].partitions[1]
        for name in ("topic_name", "name", "topic", "topic_id"):
            if hasattr(body.topics[0], name):
                setattr(body.topics[0], name, Uuid(b"another-topic-id") if name == "topic_id" else "orders")
        assert request_in(body, HERE, 7) is ErrorCode.INVALID_REQUEST


# ---- responses -------------------------------------------------------------------------------------


# Alone, NO_OP_VALUE is a read's batch.
record_values = st.lists(
    st.binary(max_size=30).filter(lambda value: value != NO_OP_VALUE), min_size=1, max_size=4
)


@st.composite
def batches(draw):
    """A log's piece: every kind of batch, with its bytes."""
    out, at, epoch = [], draw(st.integers(0, 1 << 40)), draw(st.integers(1, 1000))
    for kind in draw(st.lists(st.integers(0, 3), max_size=5)):
        if kind == 0:
            batch = build_data(draw(record_values), at, epoch, 1_700_000_000_000)
        else:
            content = {NO_OP: None, LEADER_CHANGE: LeaderChange(1, (1, 2), (2,)), VOTERS: draw(voter_sets)}[
                kind
            ]
            batch = RaftBatch(at, at + 1, epoch, kind, content)
            encoded(batch, 1_700_000_000_000)
        out.append(batch)
        at, epoch = batch.end_offset, epoch + draw(st.integers(0, 2))
    return tuple(out)


@st.composite
def answered(draw):
    """A request of some kind, and a response to it."""
    key = draw(st.sampled_from(sorted(REQUESTS)))
    asked = draw(REQUESTS[key])
    frame = (asked.to, asked.sender, asked.correlation, draw(epochs), draw(leaders))
    error = draw(errors)
    if key == 52:
        return key, asked, raft.VoteResponse(*frame, draw(st.booleans()), asked.pre_vote, error)
    if key == 53:
        return key, asked, raft.BeginQuorumEpochResponse(*frame, error)
    if key == 54:
        return key, asked, raft.EndQuorumEpochResponse(*frame, error)
    if key == 82:
        return key, asked, raft.UpdateVoterResponse(*frame, error)
    if key == 59:
        snapshot = snapshot_bytes([b"x"], 3, draw(voter_sets), contained_ms=1, wall_ms=2)
        asked.position = draw(st.integers(0, len(snapshot) - 1))
        data = snapshot[asked.position : asked.position + asked.size_bytes_max]
        is_last = asked.position + len(data) >= len(snapshot)
        voters = read_snapshot(snapshot).voters if is_last else None
        if error is not ErrorCode.NONE:
            return key, asked, failed(asked, error, *frame[3:])
        told = (asked.snapshot, asked.position, len(snapshot), data, voters)
        return key, asked, raft.FetchSnapshotResponse(*frame, *told)
    tail = draw(st.sampled_from(["batches", "diverging", "snapshot"]))
    return (
        key,
        asked,
        raft.FetchResponse(
            *frame,
            asked.fetch_offset,
            draw(batches()) if tail == "batches" else (),
            draw(st.integers(-1, 1 << 40)),
            (draw(epochs), draw(offsets)) if tail == "diverging" else None,
            draw(snapshots) if tail == "snapshot" else None,
            error,
        ),
    )


def before_of(asked, message):
    if not isinstance(message, raft.FetchSnapshotResponse) or message.voters is None:
        return b""
    whole = snapshot_bytes([b"x"], 3, message.voters, contained_ms=1, wall_ms=2)
    return whole[: message.position]


@settings(max_examples=150, deadline=None)
@given(answered(), st.booleans())
def test_a_response_is_the_same_on_the_other_side(one, is_known):
    key, asked, message = one
    at = ("leader.example", 9093) if is_known else None
    body = response_body(message, at, lambda batch: batch.data)
    for version in range(FIRST[key], APIS[key].last_version + 1):
        read = travel(key, version, body, "response")
        assert response_in(read, asked, before_of(asked, message)) == message
        assert leader_in(read) == ({message.leader_id: at} if is_known and message.leader_id >= 0 else {})


@settings(max_examples=50, deadline=None)
@given(batches().filter(bool), st.data())
def test_damage_on_the_way_is_seen(some, data):
    asked = raft.FetchRequest(2, 1, 7, 5, ReplicaKey(2, b"d" * 16), 0, 0, 0, 0)
    message = raft.FetchResponse(1, 2, 7, 5, 1, 0, some, 0)
    sent = b"".join(bytes(batch.data) for batch in some)
    read = travel(1, 18, response_body(message, None, lambda batch: batch.data), "response")
    (partition,) = read.responses[0].partitions
    assert bytes(partition.records) == sent
    spoilt = bytearray(sent)
    place = data.draw(st.integers(0, len(some[0].data) - 1).filter(lambda at: not (at < 8 or 12 <= at < 16)))
    spoilt[place] ^= 1 << data.draw(st.integers(0, 7))
    partition.records = bytes(spoilt)
    said = response_in(read, asked)
    assert (said.error, said.batches) == (ErrorCode.CORRUPT_MESSAGE, ())


# ---- batches and snapshots ---------------------------------------------------------------------------


@given(batches())
def test_batches_survive_a_round_trip(some):
    data = b"".join(bytes(batch.data) for batch in some)
    read = decoded_all(data)
    assert read == some
    for batch, former in zip(read, some, strict=True):
        assert bytes(batch.data) == bytes(former.data)
        if batch.kind == 0:
            assert values_of(batch) == values_of(former)


def test_a_read_is_a_no_op_record():
    assert metadata_record(NoOpRecord()) == NO_OP_VALUE


@settings(deadline=None)
@given(st.lists(st.binary(min_size=1, max_size=40), max_size=6), voter_sets, st.data())
def test_a_snapshot_is_whole_or_refused(values, voters, data):
    whole = snapshot_bytes(values, 3, voters, contained_ms=5, wall_ms=9)
    read = read_snapshot(whole)
    assert (read.voters, read.contained_ms) == (voters, 5)
    found = [v for view, _ in read.batches for b in decoded_all(view) for v in values_of(b)]
    assert found == values
    cut = data.draw(st.integers(0, len(whole) - 1))
    with pytest.raises(CorruptRecord):
        read_snapshot(whole[:cut])
    spoilt = bytearray(whole)
    place = data.draw(st.integers(0, len(whole) - 1))
    spoilt[place] ^= 0x10
    try:
        again = read_snapshot(spoilt)
    except CorruptRecord:
        return
    assert again.voters == voters, "only what no CRC covers may differ: offsets and epochs"


@given(st.builds(ElectionState, epochs, st.none() | keys, leaders))
def test_an_election_file_survives_a_round_trip(election):
    assert election_in(election_text(election)) == election
    assert election_in(election_text(election)[:-1]) is None


def test_election_files_of_version_0_are_read():
    text = b'{"clusterId":"","leaderId":3,"leaderEpoch":7,"votedId":-1,"appliedOffset":0,"currentVoters":[{"voterId":3}],"data_version":0}'
    assert election_in(text) == ElectionState(7, None, 3)
    assert election_text(ElectionState(7, ReplicaKey(1, bytes(16)), 3)) == (
        b'{"leaderId":3,"leaderEpoch":7,"votedId":1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}'
    )
    for bad in (b"", b"{}", b"[1]", b'{"data_version":2}'):
        assert election_in(bad) is None


def test_unknown_codes_are_errors():
    assert code_of(9999) is ErrorCode.UNKNOWN_SERVER_ERROR
    assert TOPIC_ID[-1] == 1
