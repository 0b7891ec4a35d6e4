"""Erases the records of given keys from a topic, and works out whether each copy of the topic is free of them.

Each topic has a list of erasures, and brokers rewrite their files to apply it. A *copy* is anything that may still
hold erased records: a replica, a partition's objects in tiered storage, a broker's other files, or the backup.

Brokers answer at different times, and a replica may fetch erased records from another after it has answered. So a
replica counts as done only if it is erased up to the highest end offset that any replica reports for the affected
batches, and the leader is among those that have answered.

Progress is counted in entries of that list. In a DescribeErasures response, `count` is how many the broker knows, and
`matched` has the indexes of those that have removed a record. `store_count` and `backup_count` say how many have
reached the object store and the backup. A replica has applied `erased_count` entries up to `erased_offset`, and its
affected batches end at `end_offset`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from rafka.client.capabilities import need_rafka
from rafka.client.errors import ClientError, Unanswered, check
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.script import PROBE_MS, RequestStep, Steps, call
from rafka.core.api.describe_erasures_request import DescribeErasuresRequest
from rafka.core.api.describe_erasures_response import DescribeErasuresResponse, PartitionErasure
from rafka.core.api.erase_records_request import EraseRecordsRequest
from rafka.core.api.erase_records_response import EraseRecordsResponse
from rafka.core.config.security.erasures import Erasure, erasure_in, key_hash
from rafka.core.metadata.topics.erasures import ERASURES_AT_ONCE
from rafka.core.shape import value
from rafka.core.types import Uuid

ErasureAnswers = Mapping[int, DescribeErasuresResponse]
"""The DescribeErasures responses, by broker id."""
NO_ANSWER: Final = "the broker does not answer"
BACKUP_LIST: Final = "the list in the backup"
BEHIND: Final = "the broker's metadata is behind"


@value
class ErasedCopy:
    """The state of an erasure in one copy of a topic's records."""

    name: str
    pending: str = ""
    """Why erased records may still be there. Empty if the copy is done."""


@value
class AcceptedErasure:
    """An erasure that the cluster has accepted, with what is needed to follow its progress."""

    topic: str
    positions: Mapping[bytes, int]
    """The index of each key in the topic's list of erasures."""
    count: int
    """The length of that list, including these keys."""
    leader_epoch: int
    """The leader epoch that all partitions should have now.

    A partition has another if its leader has changed or restarted, or another erasure has come in between.
    """


def erase_keys(_topology: Topology, topic: str, keys: Sequence[bytes]) -> Steps[AcceptedErasure]:
    """Have the present records of some keys erased.

    Only hashes of the keys are sent. It returns before the copies are rewritten.
    """
    before = yield from _described(topic)
    wanted = list(dict.fromkeys(keys))
    positions: dict[bytes, int] = {}
    count, epoch = 0, max([partition.leader_epoch for partition in before.partitions], default=0)
    for start in range(0, len(wanted), ERASURES_AT_ONCE):
        chunk = wanted[start : start + ERASURES_AT_ONCE]
        hashes = [Uuid(key_hash(key, before.topic_id)) for key in chunk]
        request = EraseRecordsRequest(topic=topic, topic_id=before.topic_id, key_hashes=hashes)
        count = yield from _erase(request)
        epoch += 1  # the controller raises the leader epoch with each request
        positions |= {key: position for position, key in enumerate(chunk, count - len(chunk))}
    return AcceptedErasure(topic, positions, count, epoch)


def erase_before(topology: Topology, topic: str, boundary: Erasure, keys: Sequence[bytes]) -> Steps[None]:
    """Have those records of some keys erased that are older than an earlier erasure of the topic."""
    erasures = [boundary._replace(key_hash=key_hash(key, boundary.salt)).text for key in keys]
    yield from adopt_erasures(topology, topic, Uuid(boundary.salt), erasures)


def last_erasures(topology: Topology, topic: str, keys: Iterable[bytes]) -> Steps[dict[bytes, Erasure]]:
    """Return the latest erasure of each of these keys that the topic's list has."""
    _, texts = yield from list_erasures(topology, topic)
    erasures = [erasure for text in texts if (erasure := erasure_in(text))]
    # A fork, a mirror's copy and a restored topic also have erasures that are salted with another topic's id.
    salts = {erasure.salt for erasure in erasures}
    keys_by_hash = {key_hash(key, salt): key for key in keys for salt in salts}
    return {
        keys_by_hash[erasure.key_hash]: erasure for erasure in erasures if erasure.key_hash in keys_by_hash
    }


def last_match_ms(topology: Topology, topic: str) -> Steps[int]:
    """Return the time of the latest erasure that has removed records, or 0. A broker forgets that at a restart."""
    answers = yield from _ask_all(topology, topic, matched_from=0)
    matched = {position for answer in answers.values() for position in answer.matched}
    _, texts = yield from list_erasures(topology, topic)
    erasures = (erasure_in(text) for position, text in enumerate(texts) if position in matched)
    return max((erasure.time_ms for erasure in erasures if erasure), default=0)


def is_known_to_leaders(topology: Topology, topic: str, count: int) -> Steps[bool]:
    """Return whether all leaders of a topic hide the records of its first `count` erasures. 0 means all."""
    answers = yield from _ask_all(topology, topic)
    newest = max(answers.values(), key=lambda answer: answer.metadata_offset)
    leaders = [answers.get(partition.leader_id) for partition in newest.partitions]
    return all(
        leader is not None and leader.count >= max(count, newest.count) and _layout(leader) == _layout(newest)
        for leader in leaders
    )


def keys_found(topology: Topology, accepted: AcceptedErasure) -> Steps[dict[bytes, bool | None]]:
    """Return whether each key of an erasure had a record; None if nobody can tell."""
    answers = yield from _ask_all(topology, accepted.topic, min(accepted.positions.values(), default=-1))
    return found_in(accepted, answers)


def found_in(accepted: AcceptedErasure, answers: ErasureAnswers) -> dict[bytes, bool | None]:
    """Return for each key whether the brokers found a record of it, or None if that cannot be known.

    A broker forgets its matches at a restart. So "not found" is certain only if each partition still has the leader
    epoch of the erasure, and its leader has searched all of it.
    """
    matched = {position for answer in answers.values() for position in answer.matched}
    newest = max(answers.values(), key=lambda answer: answer.metadata_offset)

    def is_searched(index: int, state: PartitionErasure) -> bool:
        leader = answers.get(state.leader_id)
        if leader is None or _layout(leader) != _layout(newest):
            return False
        leader_state = leader.partitions[index]
        is_stored = not leader.is_tiered or leader_state.store_count >= accepted.count
        is_read = (
            leader_state.erased_count >= accepted.count
            and leader_state.erased_offset >= leader_state.end_offset >= 0
        )
        return leader_state.leader_epoch == accepted.leader_epoch and is_read and is_stored

    is_certain = all(is_searched(index, state) for index, state in enumerate(newest.partitions))
    return {
        key: position in matched or (False if is_certain else None)
        for key, position in accepted.positions.items()
    }


def adopt_erasures(_topology: Topology, topic: str, topic_id: Uuid, erasures: Sequence[str]) -> Steps[int]:
    """Add the erasures of a saved list that a topic lacks, and return the topic's number of erasures."""
    described = yield from _described(topic)
    if topic_id not in (described.topic_id, described.source_topic_id):
        raise ClientError(f"the list is neither of the topic {topic} nor of its mirror's source")
    count = described.count
    for start in range(0, len(erasures), ERASURES_AT_ONCE):
        chunk = list(erasures[start : start + ERASURES_AT_ONCE])
        count = yield from _erase(
            EraseRecordsRequest(topic=topic, topic_id=described.topic_id, adopted=chunk)
        )
    return count


def list_erasures(topology: Topology, topic: str) -> Steps[tuple[Uuid, list[str]]]:
    """Return a topic's id and erasures, from the broker with the newest metadata."""
    answers = yield from _ask_all(topology, topic)
    node = max(answers, key=lambda broker: answers[broker].metadata_offset)
    erasures: list[str] = []
    while len(erasures) < answers[node].count:
        request = DescribeErasuresRequest(topic=topic, list_from=len(erasures))
        page = yield from call(request, DescribeErasuresResponse, node=node)
        check(page.error_code, f"topic {topic}", page.error_message)
        if page.topic_id != answers[node].topic_id or not page.erasures:
            raise Unanswered(f"topic {topic} has changed meanwhile")
        erasures += page.erasures
    return answers[node].topic_id, erasures


def erasure_status(topology: Topology, topic: str, count: int = 0) -> Steps[tuple[int, list[ErasedCopy]]]:
    """Return `count` and the state of the topic's first `count` erasures in each copy. A count of 0 means all."""
    answers = yield from _ask_all(topology, topic)
    count = count or max(answer.count for answer in answers.values())
    return count, copies_of(topic, count, answers) if count else []


def copies_of(topic: str, count: int, answers: ErasureAnswers) -> list[ErasedCopy]:
    """Return the state of each copy of a topic, from the responses of at least one broker."""
    newest = max(answers.values(), key=lambda answer: answer.metadata_offset)
    reasons = dict.fromkeys(newest.brokers, NO_ANSWER) | dict.fromkeys(answers, BEHIND)
    current = {
        node: answer
        for node, answer in answers.items()
        if answer.count >= count and _layout(answer) == _layout(newest)
    }
    copies: list[ErasedCopy] = []
    for index, state in enumerate(newest.partitions):
        views = {node: answer.partitions[index] for node, answer in current.items()}
        for node in state.replicas:
            reason = _of_replica(node, count, views) if node in views else reasons.get(node, NO_ANSWER)
            copies.append(ErasedCopy(f"{topic}-{index} on broker {node}", reason))
        if newest.is_tiered:
            copies.append(ErasedCopy(f"{topic}-{index} in the object store", _of_store(state, count, views)))
    for node in newest.brokers:
        reason = next(_of_broker(current[node]), "") if node in current else reasons[node]
        copies.append(ErasedCopy(f"other files of broker {node}", reason))
    if newest.backup_count >= 0:
        copies.append(ErasedCopy(BACKUP_LIST, _of_backup(count, answers)))
    return copies


def _of_backup(count: int, answers: ErasureAnswers) -> str:
    """Return why the backup's list is not up to date yet, or "" if it has the first `count` erasures."""
    if any(answer.backup_count >= count for answer in answers.values()):
        return ""
    problem = max(answer.backup_problem for answer in answers.values())
    return f"the backup fails: {problem}" if problem else "no restore point has the erasure yet"


def _layout(answer: DescribeErasuresResponse) -> object:
    """Return the topic id and each partition's replicas and leader epoch, for comparing two responses."""
    return answer.topic_id, [(partition.replicas, partition.leader_epoch) for partition in answer.partitions]


def _of_replica(node: int, count: int, views: Mapping[int, PartitionErasure]) -> str:
    """Return why a replica may still hold erased records, or "" if it is done. `views` are by broker id."""
    replica = views[node]
    if replica.end_offset < 0:
        return "the replica is not open"
    if replica.erased_count < count or replica.erased_offset < replica.end_offset:
        return replica.problem or "it is being rewritten"
    if replica.leader_id not in views or views[replica.leader_id].end_offset < 0:
        return "it is rewritten, and its partition has no leader that answers"
    is_short = replica.erased_offset < max(view.end_offset for view in views.values())
    return "it may yet fetch records that another replica has" if is_short else ""


def _of_store(state: PartitionErasure, count: int, views: Mapping[int, PartitionErasure]) -> str:
    """Return why a partition's objects in the store may still hold erased records, or "" if they are done."""
    leader_view = views.get(state.leader_id)
    if leader_view is None:
        is_done = any(view.store_count >= count for view in views.values())
        return "" if is_done else "the partition has no leader that answers"
    # Another broker may know sooner, but `found_in` needs the leader's word.
    if leader_view.store_count >= count:
        return ""
    return leader_view.store_problem or "its objects are being rewritten"


def _of_broker(answer: DescribeErasuresResponse) -> Iterator[str]:
    """Yield the reasons why a broker's other files may still hold erased records."""
    if answer.leftovers:
        yield f"remove these directories if they stay: {', '.join(answer.leftovers)}"
    if answer.is_journal_pending:
        yield "its journal is being renewed"


def _ask_all(
    topology: Topology, topic: str, matched_from: int = -1
) -> Steps[dict[int, DescribeErasuresResponse]]:
    """Return the answers of the brokers that give one; at least one."""
    yield from need_rafka("erasures")
    yield from fetch_metadata([], topology)
    nodes = sorted(topology.addresses)
    request = DescribeErasuresRequest(topic=topic, matched_from=matched_from)
    replies = yield [RequestStep(request, node, timeout_ms=PROBE_MS) for node in nodes]
    responses = {
        node: reply for node, reply in zip(nodes, replies, strict=True) if not isinstance(reply, ClientError)
    }
    answers = {node: reply for node, reply in responses.items() if not reply.error_code}
    if not answers:
        for reply in responses.values():
            check(reply.error_code, f"topic {topic}", reply.error_message)
        raise next(iter(replies), Unanswered("there is no broker"))
    return answers


def _described(topic: str) -> Steps[DescribeErasuresResponse]:
    yield from need_rafka("erasures")
    answer = yield from call(DescribeErasuresRequest(topic=topic), DescribeErasuresResponse)
    check(answer.error_code, f"topic {topic}", answer.error_message)
    return answer


def _erase(request: EraseRecordsRequest) -> Steps[int]:
    answer = yield from call(request, EraseRecordsResponse)
    check(answer.error_code, f"topic {request.topic}", answer.error_message)
    return answer.count
