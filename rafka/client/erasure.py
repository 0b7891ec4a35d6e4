"""The scripts that erase keys, and the rule by which the brokers' answers say that a copy is done.

Answers come at different times, and a replica may fetch erased records from another after it has answered. So it is
done only if it is erased up to the furthest end that any replica gives for the covered batches, the leader among them.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from rafka.client.errors import ClientError, Unanswered, Unsupported, check
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.script import PROBE_MS, RequestStep, Steps, call
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.describe_erasures_request import DescribeErasuresRequest
from rafka.core.api.describe_erasures_response import DescribeErasuresResponse, PartitionErasure
from rafka.core.api.erase_records_request import EraseRecordsRequest
from rafka.core.api.erase_records_response import EraseRecordsResponse
from rafka.core.config.security.erasures import key_hash
from rafka.core.metadata.capabilities import ERASURES
from rafka.core.metadata.features import versions_request
from rafka.core.metadata.topics.erasures import ERASURES_AT_ONCE
from rafka.core.shape import value
from rafka.core.types import Uuid

ErasureAnswers = Mapping[int, DescribeErasuresResponse]
"""By broker."""
NO_ANSWER: Final = "the broker does not answer"
BEHIND: Final = "the broker's metadata is behind"


@value
class ErasedCopy:
    """A place where a topic's records rest. pending: why erased ones may still be there; "" if it is done."""

    name: str
    pending: str = ""


@value
class AcceptedErasure:
    """positions: of the keys in the topic's list, from 0. count: the length of the list with them."""

    topic: str
    positions: Mapping[bytes, int]
    count: int
    leader_epoch: int
    """That of all partitions, unless a leader has changed or restarted, or another erasure has come between."""


def erase_keys(_topology: Topology, topic: str, keys: Sequence[bytes]) -> Steps[AcceptedErasure]:
    """Have the present records of some keys erased.

    Only hashes of the keys are sent. It returns before the copies are rewritten.
    """
    before, wanted = (yield from _described(topic)), list(dict.fromkeys(keys))
    positions: dict[bytes, int] = {}
    count, epoch = 0, max([one.leader_epoch for one in before.partitions], default=0)
    for at in range(0, len(wanted), ERASURES_AT_ONCE):
        part = wanted[at : at + ERASURES_AT_ONCE]
        hashes = [Uuid(key_hash(key, before.topic_id)) for key in part]
        request = EraseRecordsRequest(topic=topic, topic_id=before.topic_id, key_hashes=hashes)
        count, epoch = (yield from _erase(request)), epoch + 1
        positions |= {key: position for position, key in enumerate(part, count - len(part))}
    return AcceptedErasure(topic, positions, count, epoch)


def keys_found(topology: Topology, accepted: AcceptedErasure) -> Steps[dict[bytes, bool | None]]:
    """Return whether each key of an erasure had a record; None if nobody can tell."""
    answers = yield from _ask_all(topology, accepted.topic, min(accepted.positions.values(), default=-1))
    return found_in(accepted, answers)


def found_in(accepted: AcceptedErasure, answers: ErasureAnswers) -> dict[bytes, bool | None]:
    """Judge the keys. A broker forgets its matches at a restart, so only a leader of the first epoch can deny one."""
    matched = {position for one in answers.values() for position in one.matched}
    newest = max(answers.values(), key=lambda one: one.metadata_offset)

    def is_searched(index: int, state: PartitionErasure) -> bool:
        leader = answers.get(state.leader_id)
        if leader is None or _layout(leader) != _layout(newest):
            return False
        own = leader.partitions[index]
        is_stored = not leader.is_tiered or own.store_count >= accepted.count
        is_read = own.erased_count >= accepted.count and own.erased_offset >= own.end_offset >= 0
        return own.leader_epoch == accepted.leader_epoch and is_read and is_stored

    is_certain = all(is_searched(*one) for one in enumerate(newest.partitions))
    return {
        key: position in matched or (False if is_certain else None)
        for key, position in accepted.positions.items()
    }


def adopt_erasures(_topology: Topology, topic: str, topic_id: Uuid, erasures: Sequence[str]) -> Steps[int]:
    """Add those of a saved list that a topic lacks, and return the number of its erasures."""
    found = yield from _described(topic)
    if topic_id not in (found.topic_id, found.source_topic_id):
        raise ClientError(f"the list is neither of the topic {topic} nor of its mirror's source")
    count = found.count
    for at in range(0, len(erasures), ERASURES_AT_ONCE):
        part = list(erasures[at : at + ERASURES_AT_ONCE])
        count = yield from _erase(EraseRecordsRequest(topic=topic, topic_id=found.topic_id, adopted=part))
    return count


def list_erasures(topology: Topology, topic: str) -> Steps[tuple[Uuid, list[str]]]:
    """Return a topic's id and erasures, from the broker with the newest metadata."""
    answers = yield from _ask_all(topology, topic)
    node = max(answers, key=lambda one: answers[one].metadata_offset)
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
    """Return how far the first `count` erasures of a topic are in each copy, with that number; 0: all of them."""
    answers = yield from _ask_all(topology, topic)
    count = count or max(one.count for one in answers.values())
    return count, copies_of(topic, count, answers) if count else []


def copies_of(topic: str, count: int, answers: ErasureAnswers) -> list[ErasedCopy]:
    """Judge each copy of a topic by the answers of at least one broker."""
    newest = max(answers.values(), key=lambda one: one.metadata_offset)
    silent = dict.fromkeys(newest.brokers, NO_ANSWER) | dict.fromkeys(answers, BEHIND)
    current = {
        node: one for node, one in answers.items() if one.count >= count and _layout(one) == _layout(newest)
    }
    copies: list[ErasedCopy] = []
    for index, state in enumerate(newest.partitions):
        views = {node: one.partitions[index] for node, one in current.items()}
        for node in state.replicas:
            why = _of_replica(node, count, views) if node in views else silent.get(node, NO_ANSWER)
            copies.append(ErasedCopy(f"{topic}-{index} on broker {node}", why))
        if newest.is_tiered:
            copies.append(ErasedCopy(f"{topic}-{index} in the object store", _of_store(state, count, views)))
    for node in newest.brokers:
        why = next(_of_broker(current[node]), "") if node in current else silent[node]
        copies.append(ErasedCopy(f"other files of broker {node}", why))
    if newest.backup_count >= 0:
        copies.append(ErasedCopy("the list in the backup", _of_backup(count, answers)))
    return copies


def _of_backup(count: int, answers: ErasureAnswers) -> str:
    if any(one.backup_count >= count for one in answers.values()):
        return ""
    problem = max(one.backup_problem for one in answers.values())
    return f"the backup fails: {problem}" if problem else "no restore point has the erasure yet"


def _layout(answer: DescribeErasuresResponse) -> object:
    return answer.topic_id, [(one.replicas, one.leader_epoch) for one in answer.partitions]


def _of_replica(node: int, count: int, views: Mapping[int, PartitionErasure]) -> str:
    own = views[node]
    if own.end_offset < 0:
        return "the replica is not open"
    if own.erased_count < count or own.erased_offset < own.end_offset:
        return own.problem or "it is being rewritten"
    if own.leader_id not in views or views[own.leader_id].end_offset < 0:
        return "it is rewritten, and its partition has no leader that answers"
    is_short = own.erased_offset < max(one.end_offset for one in views.values())
    return "it may yet fetch records that another replica has" if is_short else ""


def _of_store(state: PartitionErasure, count: int, views: Mapping[int, PartitionErasure]) -> str:
    if any(one.store_count >= count for one in views.values()):
        return ""
    led = views.get(state.leader_id)
    if led is None:
        return "the partition has no leader that answers"
    return led.store_problem or "its objects are being rewritten"


def _of_broker(answer: DescribeErasuresResponse) -> Iterator[str]:
    if answer.leftovers:
        yield f"remove these directories if they stay: {', '.join(answer.leftovers)}"
    if answer.is_journal_pending:
        yield "its journal is being renewed"


def _ask_all(
    topology: Topology, topic: str, matched_from: int = -1
) -> Steps[dict[int, DescribeErasuresResponse]]:
    """Return the answers of the brokers that give one; at least one."""
    yield from _need_erasures()
    yield from fetch_metadata([], topology)
    nodes, request = (
        sorted(topology.addresses),
        DescribeErasuresRequest(topic=topic, matched_from=matched_from),
    )
    replies = yield [RequestStep(request, node, timeout_ms=PROBE_MS) for node in nodes]
    given = {node: one for node, one in zip(nodes, replies, strict=True) if not isinstance(one, ClientError)}
    answers = {node: one for node, one in given.items() if not one.error_code}
    if not answers:
        for one in given.values():
            check(one.error_code, f"topic {topic}", one.error_message)
        raise next(iter(replies), Unanswered("there is no broker"))
    return answers


def _described(topic: str) -> Steps[DescribeErasuresResponse]:
    yield from _need_erasures()
    answer = yield from call(DescribeErasuresRequest(topic=topic), DescribeErasuresResponse)
    check(answer.error_code, f"topic {topic}", answer.error_message)
    return answer


def _erase(request: EraseRecordsRequest) -> Steps[int]:
    answer = yield from call(request, EraseRecordsResponse)
    check(answer.error_code, f"topic {request.topic}", answer.error_message)
    return answer.count


def _need_erasures() -> Steps[None]:
    """Ask first, because a broker closes the connection at a request that it does not know."""
    features = (yield from call(versions_request(), ApiVersionsResponse)).supported_features
    if not ERASURES.is_in({one.name: (one.min_version, one.max_version) for one in features}):
        raise Unsupported(f"the broker runs a version without {ERASURES.subject}: {ERASURES.remedy}")
