"""The controller's rules for a topic that `rafka restore --topic` fills (`config/restoring.py`).

A topic whose records keep their offsets is filled as a mirror's copy is: the batches bring their own leader epochs.
Its partitions therefore begin with a higher epoch than the old topic can have reached, and it continues the old
topic's history. A consumer's position thus stays valid, and shows a cut if the restore point lacks records that the
consumer had processed (`client/positions.py`).
"""

from collections.abc import Mapping

from rafka.core.config.combinations import TopicKind
from rafka.core.config.restoring import RESTORE_MARK, RestoreMark, restore_mark_in
from rafka.core.config.topic import kinds_in
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.decision import Refusal
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.histories import failover_records, history_records
from rafka.core.metadata.topics.kinds import refusal_of_combination
from rafka.core.metadata.topics.names import INTERNAL_TOPICS


def refusal_of_restore(topic: str, overrides: Mapping[str, str], image: Image) -> Refusal | None:
    """Refuse the wanted overrides of a new or existing topic if their mark of a restore is out of place."""
    mark = restore_mark_in(overrides.get(RESTORE_MARK))
    if mark is None:
        return None
    before = restore_mark_in(image.own_config(topic).get(RESTORE_MARK))
    is_same_restore = before is not None and before.first_epoch == mark.first_epoch
    if topic in INTERNAL_TOPICS or (topic in image.topics and not is_same_restore):
        return Refusal(
            ErrorCode.INVALID_CONFIG, f"Only a topic that `rafka restore --topic` creates has {RESTORE_MARK}."
        )
    # The log is written as that of a mirrored topic, so the same kinds are ruled out until the restore ends.
    if mark.keeps_offsets and refusal_of_combination(
        {TopicKind.MIRRORED, *kinds_in(overrides)} - {TopicKind.TENANT}
    ):
        return Refusal(
            ErrorCode.INVALID_CONFIG,
            "A topic can neither have receipts nor be tiered while it is restored with its offsets.",
        )
    return None


def continued_history(topic: str, mark: RestoreMark, image: Image) -> tuple[Message, ...]:
    """Return the records by which a new topic continues the backed-up topic whose offsets it keeps."""
    ids = history_records(image, topic, [*mark.earlier_ids, mark.topic_id])
    # A program that has not run since the failover must still check what the failover has done to its records.
    failover = failover_records(image, topic, mark.failover_epoch) if mark.failover_epoch else []
    return (*ids, *failover)
