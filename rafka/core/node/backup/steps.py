"""The steps of a round, which makes one restore point. `round.py` asks for them, and the leaders answer.

    PROBE     all leaders are there, so that no commit is held for one that is away
    HOLD      the transaction coordinators let new commits wait, and finish those under way
    GROUPS    the leaders cut the offsets of groups at their high watermarks,
    RECORDS   then the records, which therefore include all that a group has passed,
    SCHEMAS   then the schemas, which therefore include all that a record names
    CONFIRM   commits go on. None has happened since HOLD, and each leader proves that it was not deposed
    COPY      the leaders upload their logs up to the cuts
    SEGMENTS  the leaders copy the objects of tiered topics, or make such objects from logs, also between the rounds

So each transaction has its commit marker in all cuts of its partitions, or in none. That rests on what CONFIRM checks.
The hold only makes the check likely to pass, and may end at any time.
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
