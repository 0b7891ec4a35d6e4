"""The steps of making a restore point. The coordinator sends each in a BackUpLogs request, and the leaders answer.

To cut a partition is to fix its high watermark as its end in the restore point.

    PROBE     Check that all leaders answer, so that no commit is held back for a leader that is away.
    HOLD      The transaction coordinators hold new commits back, and finish those under way.
    GROUPS    The leaders cut the topics with the offsets of groups.
    RECORDS   They cut the ordinary topics, which therefore include all records that a group has passed.
    SCHEMAS   They cut the schemas, which therefore include every schema that a record refers to.
    CONFIRM   Commits continue. Check that none has happened since HOLD, and that each leader still leads.
    COPY      The leaders upload their logs up to the cuts.
    SEGMENTS  The leaders copy the objects of tiered topics, or make such objects from logs, at any time.

A transaction therefore has its commit marker in the cuts of all its partitions, or of none. This guarantee rests on
the checks of CONFIRM. The hold only makes these checks likely to pass, and may end at any time.
"""

from enum import IntEnum

from rafka.core.metadata.topics.names import CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE
from rafka.core.record.schema_id import SCHEMAS_TOPIC
from rafka.core.tenant.names import visible_name


class BackupStep(IntEnum):
    """What a BackUpLogs asks for. RELEASE ends the hold of a round that has failed."""

    PROBE = 0
    HOLD = 1
    GROUPS = 2
    RECORDS = 3
    SCHEMAS = 4
    CONFIRM = 5
    RELEASE = 6
    COPY = 7
    SEGMENTS = 8


def step_of(topic: str) -> BackupStep:
    """Return the step in which a topic is cut."""
    if topic == TRANSACTION_STATE:
        return BackupStep.HOLD
    if topic in (CONSUMER_OFFSETS, SHARE_GROUP_STATE):
        return BackupStep.GROUPS
    return BackupStep.SCHEMAS if visible_name(topic) == SCHEMAS_TOPIC else BackupStep.RECORDS
