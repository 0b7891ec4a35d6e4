"""EraseRecords: the controller adds erasures to a topic's list (`config/security/erasures.py`)."""

from collections.abc import Sequence
from typing import Final

from rafka.core.api.erase_records_request import EraseRecordsRequest
from rafka.core.api.erase_records_response import EraseRecordsResponse
from rafka.core.config.security.erasures import STORED, Erasure, Erasures, erasure_in
from rafka.core.config.topic import LEGAL_HOLD, MIRROR_NAME, MIRROR_STATE, STOPPED
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.capabilities import ERASURES, capability_refusal
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.image import TOPIC, Image, TopicImage
from rafka.core.metadata.mirrors.records import with_epoch
from rafka.core.metadata.opaque_records import ERASURE
from rafka.core.metadata.topics.fork_origins import FIRST_EPOCH, descendants
from rafka.core.metadata.topics.names import BROKERS_TOPICS
from rafka.core.stored.config_record import ConfigRecord

ERASURES_AT_ONCE: Final = 1_000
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
    refusal = _refusal(topic, context) if records else None
    if refusal is not None:
        return _refused(refusal)
    count = len(erasures_of(image, topic.name)) + sum(isinstance(one, ConfigRecord) for one in records)
    for fork in descendants(image, topic.topic_id):
        passed_on = erasure_records(image, fork, inherited(wanted))
        if passed_on and image.own_config(fork.name).get(LEGAL_HOLD) == "true":
            why = f"Its fork {fork.name} is under a legal hold. Whoever may lift it sets {LEGAL_HOLD}=false."
            return _refused(Refusal(ErrorCode.POLICY_VIOLATION, why))
        records += passed_on
    return ControllerResult(EraseRecordsResponse(count=count), records)


def inherited(erasures: Sequence[Erasure]) -> list[Erasure]:
    """Return a topic's erasures as they apply to its forks: to all that those have inherited, and to nothing else."""
    return [one._replace(epoch=FIRST_EPOCH) for one in erasures]


def numbered(topic: str, erasures: Sequence[Erasure], first: int) -> list[Message]:
    """Return the records that add erasures to a topic's list, from a position on."""
    return [
        ConfigRecord(resource_type=TOPIC, resource_name=topic, name=f"{ERASURE}{number}", value=one.text)
        for number, one in enumerate(erasures, first)
    ]


def erasures_of(image: Image, topic: str) -> Sequence[Erasure]:
    """Return a topic's erasures, oldest first."""
    known = image.erasures.get(topic)
    return () if known is None else known.entries


def erasure_records(image: Image, topic: TopicImage, wanted: Sequence[Erasure]) -> list[Message]:
    """Return the records that add the erasures which a topic lacks, and begin a leader epoch that none covers."""
    known = image.erasures.get(topic.name) or Erasures()
    fitted = (one._replace(partitions=min(one.partitions, len(topic.partitions))) for one in wanted)
    added = [one for one in dict.fromkeys(fitted) if not known.has(one)]
    if not added:
        return []
    epoch = max(one.epoch for one in added)
    records = numbered(topic.name, added, len(known.entries) + 1)
    return records + [with_epoch(topic, one, max(epoch, one.leader_epoch + 1)) for one in topic.partitions]


def _stored(request: EraseRecordsRequest, topic: TopicImage, image: Image) -> list[Message]:
    """Return the record of a leader's report, unless it is no news."""
    known, index, count = image.erasures.get(topic.name), request.stored_partition, request.stored_count
    if (
        known is None
        or index >= len(topic.partitions)
        or not known.stored.get(index, 0) < count <= len(known.entries)
    ):
        return []
    name = f"{ERASURE}{STORED}{index}"
    return [ConfigRecord(resource_type=TOPIC, resource_name=topic.name, name=name, value=str(count))]


def _wanted(
    request: EraseRecordsRequest, topic: TopicImage, context: ControllerContext
) -> list[Erasure] | Refusal:
    if len(request.key_hashes) + len(request.adopted) > ERASURES_AT_ONCE:
        return Refusal(ErrorCode.INVALID_REQUEST, f"A request may have {ERASURES_AT_ONCE} erasures at most.")
    own = context.image.own_config(topic.name)
    if request.key_hashes and own.get(MIRROR_STATE, STOPPED) != STOPPED:
        mirror = own[MIRROR_NAME]
        why = (
            f"The topic follows the mirror {mirror}: erase the key at the source. If that is gone, first run"
        )
        why += f" `rafka mirror failover {mirror} --topic {topic.name}`."
        return Refusal(ErrorCode.POLICY_VIOLATION, why)
    epoch = 1 + max([one.leader_epoch for one in topic.partitions], default=0)
    size, now_ms = len(topic.partitions), max(context.wall_ms, 0)
    wanted = [Erasure(epoch, size, topic.topic_id, one, now_ms) for one in request.key_hashes]
    for text in request.adopted:
        found = erasure_in(text)
        if found is None or found.epoch > EPOCH_MAX:
            return Refusal(ErrorCode.INVALID_REQUEST, f"This is no erasure: {text}")
        wanted.append(found)
    return wanted


def _refusal(topic: TopicImage, context: ControllerContext) -> Refusal | None:
    if topic.name in BROKERS_TOPICS:
        return Refusal(ErrorCode.INVALID_REQUEST, "The brokers need all records of this topic.")
    if context.image.log_config(topic.name).is_diskless:
        why = "Keys cannot be erased from a diskless topic, whose newest records share objects with other topics."
        return Refusal(ErrorCode.POLICY_VIOLATION, why)
    if context.image.own_config(topic.name).get(LEGAL_HOLD) == "true":
        why = f"The topic is under a legal hold. Whoever may lift it sets {LEGAL_HOLD}=false."
        return Refusal(ErrorCode.POLICY_VIOLATION, why)
    return capability_refusal(ERASURES, context)


def _refused(refusal: Refusal) -> ControllerResult:
    return ControllerResult(EraseRecordsResponse(error_code=refusal.code, error_message=refusal.message), [])
