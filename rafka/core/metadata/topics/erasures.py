"""EraseRecords: the controller adds erasures to a topic's list, and to the lists of the topic's forks.

An erasure orders the brokers to remove the records of one key that were written before a given leader epoch. Adding
one therefore also raises the topic's leader epochs. See `config/security/erasures.py`.

A *fork* is a topic that starts with the records of its parent. A topic under a *legal hold* refuses erasures. A
request has the hashes of new keys, or erasures that are `adopted` as text from another topic, such as a mirror's
source. With `stored_partition`, it is instead a leader's report of how many erasures it has applied in the object
store.
"""

from collections.abc import Sequence
from typing import Final

from rafka.core.api.erase_records_request import EraseRecordsRequest
from rafka.core.api.erase_records_response import EraseRecordsResponse
from rafka.core.config.combinations import TopicKind, TopicOperation
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.security.erasures import STORED, Erasure, Erasures, erasure_in
from rafka.core.config.topic import LEGAL_HOLD, MIRROR_NAME, is_held, kinds_in
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.capabilities import ERASURES, capability_refusal
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.mirrors.model import has_copied_hold, saved_name
from rafka.core.metadata.mirrors.records import with_epoch
from rafka.core.metadata.opaque_records import ERASURE
from rafka.core.metadata.topics.fork_origins import FIRST_EPOCH, descendants
from rafka.core.metadata.topics.kinds import refusal_of_combination
from rafka.core.metadata.topics.names import BROKERS_TOPICS
from rafka.core.stored.config_record import ConfigRecord

ERASURES_AT_ONCE: Final = 1_000
FORKS_NAMED_MAX: Final = 10
EPOCH_MAX: Final = 1 << 30
"""No erasure raises leader epochs beyond it, so that elections can go on."""


def erase_records(request: EraseRecordsRequest, context: ControllerContext) -> ControllerResult:
    """Answer an EraseRecords."""
    image, topic = context.image, context.image.topic(request.topic)
    if topic is None or topic.topic_id != request.topic_id:
        return _refused(Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
    if request.stored_partition >= 0:
        return ControllerResult(EraseRecordsResponse(), _stored(request, topic, image))
    wanted = _wanted(request, topic, context)
    if isinstance(wanted, Refusal):
        return _refused(wanted)
    records = erasure_records(image, topic, wanted)
    refusal = _refusal(request, topic, context) if records else None
    if refusal is not None:
        return _refused(refusal)
    # The response has the new length of the topic's list. Each added erasure is one ConfigRecord.
    count = len(erasures_of(image, topic.name)) + sum(isinstance(record, ConfigRecord) for record in records)
    held_forks = []
    for fork in descendants(image, topic.topic_id):
        passed_on = erasure_records(image, fork, inherited(wanted))
        if passed_on and is_held(image.own_config(fork.name)):
            held_forks.append(fork.name)
        records += passed_on
    if held_forks:
        return _refused(_refusal_for_forks(held_forks))
    records += _for_saved_records(image, topic, wanted)
    return ControllerResult(EraseRecordsResponse(count=count), records)


def _refusal_for_forks(held_forks: list[str]) -> Refusal:
    """Name the forks that block an erasure, even to a user who may not see them, who must have their holds lifted."""
    first, *others = sorted(held_forks)[:FORKS_NAMED_MAX]
    message = (
        f"Its fork {first} is under a legal hold. "
        f"To lift the hold, an authorized user must set {LEGAL_HOLD}=false on the fork."
    )
    if others:
        message += f" The same applies to {', '.join(others)}."
    return Refusal(ErrorCode.POLICY_VIOLATION, message)


def _for_saved_records(image: Image, topic: TopicImage, wanted: Sequence[Erasure]) -> list[Message]:
    """Pass a mirrored topic's new erasures on to the topic that holds the records which a truncation has cut off.

    `rafka erase` ran at the other cluster, which does not know of those records.
    """
    saved = image.topic(saved_name(topic.name))
    is_mirrored = TopicKind.MIRRORED in kinds_in(image.own_config(topic.name))
    if saved is None or not is_mirrored or is_held(image.own_config(saved.name)):
        return []
    existing = image.erasures.get(topic.name) or Erasures()
    added = [erasure for erasure in _fitted(wanted, topic) if not existing.has(erasure)]
    return erasure_records(image, saved, covering_all(added, saved))


def covering_all(erasures: Sequence[Erasure], topic: TopicImage) -> list[Erasure]:
    """Return the erasures of another topic in the form that covers all records that this topic has now."""
    epoch = 1 + max(partition.leader_epoch for partition in topic.partitions)
    return [erasure._replace(epoch=epoch, partitions=len(topic.partitions)) for erasure in erasures]


def _fitted(erasures: Sequence[Erasure], topic: TopicImage) -> list[Erasure]:
    """Return the erasures with their number of covered partitions capped at the topic's."""
    return [
        erasure._replace(partitions=min(erasure.partitions, len(topic.partitions))) for erasure in erasures
    ]


def inherited(erasures: Sequence[Erasure]) -> list[Erasure]:
    """Return a topic's erasures as they apply to its forks: to all inherited records, and to no others."""
    return [erasure._replace(epoch=FIRST_EPOCH) for erasure in erasures]


def numbered(topic: str, erasures: Sequence[Erasure], first: int) -> list[Message]:
    """Return the records that add erasures to a topic's list, from a position on."""
    return [
        ConfigRecord(resource_type=TOPIC, resource_name=topic, name=f"{ERASURE}{number}", value=erasure.text)
        for number, erasure in enumerate(erasures, first)
    ]


def erasures_of(image: Image, topic: str) -> Sequence[Erasure]:
    """Return a topic's erasures, oldest first."""
    existing = image.erasures.get(topic)
    return () if existing is None else existing.entries


def erasure_records(image: Image, topic: TopicImage, wanted: Sequence[Erasure]) -> list[Message]:
    """Return the records that add the erasures which a topic lacks, and begin a leader epoch that none covers."""
    existing = image.erasures.get(topic.name) or Erasures()
    added = [erasure for erasure in dict.fromkeys(_fitted(wanted, topic)) if not existing.has(erasure)]
    if not added:
        return []
    epoch = max(erasure.epoch for erasure in added)
    records = numbered(topic.name, added, len(existing.entries) + 1)
    return records + [
        with_epoch(topic, partition, max(epoch, partition.leader_epoch + 1)) for partition in topic.partitions
    ]


def _stored(request: EraseRecordsRequest, topic: TopicImage, image: Image) -> list[Message]:
    """Return the record of a leader's report of its progress with erasures, unless the report has nothing new."""
    existing = image.erasures.get(topic.name)
    index, count = request.stored_partition, request.stored_count
    if (
        existing is None
        or index >= len(topic.partitions)
        or not existing.stored.get(index, 0) < count <= len(existing.entries)
    ):
        return []
    name = f"{ERASURE}{STORED}{index}"
    return [ConfigRecord(resource_type=TOPIC, resource_name=topic.name, name=name, value=str(count))]


def _wanted(
    request: EraseRecordsRequest, topic: TopicImage, context: ControllerContext
) -> list[Erasure] | Refusal:
    if len(request.key_hashes) + len(request.adopted) > ERASURES_AT_ONCE:
        return Refusal(ErrorCode.INVALID_REQUEST, f"A request may have {ERASURES_AT_ONCE} erasures at most.")
    epoch = 1 + max([partition.leader_epoch for partition in topic.partitions], default=0)
    size = len(topic.partitions)
    now_ms = max(context.wall_ms, 0)
    wanted = [Erasure(epoch, size, topic.topic_id, key_hash, now_ms) for key_hash in request.key_hashes]
    for text in request.adopted:
        adopted = erasure_in(text)
        if adopted is None or adopted.epoch > EPOCH_MAX:
            return Refusal(ErrorCode.INVALID_REQUEST, f"This is no erasure: {text}")
        wanted.append(adopted)
    return wanted


def _refusal(request: EraseRecordsRequest, topic: TopicImage, context: ControllerContext) -> Refusal | None:
    if topic.name in BROKERS_TOPICS:
        return Refusal(ErrorCode.INVALID_REQUEST, "The brokers need all records of this topic.")
    overrides = context.image.own_config(topic.name)
    kinds = kinds_in(overrides)
    if TopicKind.MIRRORED in kinds and not request.key_hashes:
        # A mirrored topic adopts its source's erasures. The source has already checked them against its own hold.
        kinds.remove(TopicKind.MIRRORED)
        if has_copied_hold(context.image, topic.name):
            kinds.discard(TopicKind.HELD)
    refusal = refusal_of_combination(kinds, TopicOperation.ERASE, topic.name, overrides.get(MIRROR_NAME, ""))
    return refusal or capability_refusal(ERASURES, context)


def _refused(refusal: Refusal) -> ControllerResult:
    return ControllerResult(EraseRecordsResponse(error_code=refusal.code, error_message=refusal.message), [])
