"""The groups that read a record's partition, and the dead letters that name the record.

A dead letter (here also "letter") is the copy that a consumer writes of a record that it gives up on. A "queue" is a
topic for dead letters.
"""

from collections.abc import Sequence
from typing import Final

import attrs

from rafka.admin.why.model import GroupProgress, LetterFacts, RecordReport
from rafka.client.configs import config_values
from rafka.client.dead_letters.letters import (
    QUEUE_SETTING,
    SHARE_PREFIX,
    DeadLetter,
    is_named_like_queue,
    record_bytes,
)
from rafka.client.dead_letters.reader import read_letters
from rafka.client.errors import check, check_exists
from rafka.client.lineage.report import declared_queues
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition
from rafka.client.reports.groups import SHARE
from rafka.client.reports.lag import committed_in
from rafka.client.reports.records import offsets_at
from rafka.client.script import PROBE_MS, Steps, call
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.config.resource_types import GROUP
from rafka.core.record.compression import Codecs
from rafka.core.tenant.names import name_beside

QUEUES_MAX: Final = 50
LETTERS_MAX: Final = 100_000
LETTER_BYTES_MAX: Final = 64 << 20
FOUND_MAX: Final = 100
SHORT_QUEUE: Final = 1000
"""A partition with more letters is searched only from the record's time, less `CLOCK_SKEW_MS`."""
CLOCK_SKEW_MS: Final = 60_000


def add_groups(topology: Topology, report: RecordReport) -> Steps[None]:
    """Add the groups that have an offset in the partition, and that the client may describe."""
    for node in sorted(topology.addresses):
        with report.optional(f"The groups on broker {node}"):
            listing = yield from call(ListGroupsRequest(), ListGroupsResponse, node=node, timeout_ms=PROBE_MS)
            check(listing.error_code, "listing them")
            for group in listing.groups:
                group_type = group.group_type.lower() or "classic"
                with report.optional(f"The offset of group {group.group_id}"):
                    offsets = yield from committed_in(
                        topology, node, group.group_id, group_type, [report.place]
                    )
                    for offset in offsets.values():
                        report.groups.append(
                            GroupProgress(group.group_id, group_type, offset, offset > report.offset)
                        )
    report.groups.sort(key=lambda group: group.group)
    if any(group.type != SHARE for group in report.groups):
        report.unknown.append(
            "When and how often a consumer group read it: brokers know only committed offsets."
        )


def letter_facts(letter: DeadLetter) -> LetterFacts | None:
    """Return the record that a dead letter names; None for any other record."""
    if letter.origin is None:
        return None
    count = dict(letter.headers).get(f"{SHARE_PREFIX}delivery.count") or b""
    deliveries = int(count) if count.isdigit() and len(count) < 10 else None
    topic, partition, offset, consumer, reason, _ = letter.origin
    return LetterFacts(topic, partition, offset, consumer, reason, deliveries)


def add_dead_letters(
    topology: Topology, report: RecordReport, codecs: Codecs, given: Sequence[str]
) -> Steps[None]:
    """Search the given topics, the queues of share groups and programs, and then topics named like queues."""
    topics = [topic.name or "" for topic in (yield from fetch_metadata(None, topology)).topics]
    guessed = sorted(filter(is_named_like_queue, topics), key=lambda name: (report.topic not in name, name))
    configured = yield from _share_queues(report)
    configured += yield from declared_queues(topology, codecs, report.topic)
    search, unfinished = _LetterSearch(topology, report, codecs), []
    for index, name in enumerate(dict.fromkeys([*given, *configured, *guessed])):
        with report.optional(f"Dead letters in {name}"):
            if index < QUEUES_MAX and not search.is_spent and (yield from search.topic(name)):
                report.searched_queues.append(name)
            else:
                unfinished.append(name)
    if unfinished:
        names = ", ".join(unfinished[:5]) + (" and others" if unfinished[5:] else "")
        report.unknown.append(f"Further dead letters in {names}: the search reached its limit.")


def _share_queues(report: RecordReport) -> Steps[list[str]]:
    def note_as_unknown(code: int, group: str, message: str | None) -> None:
        with report.optional("The dead-letter topic of a group"):
            check(code, group, message)

    groups = [group.group for group in report.groups if group.type == SHARE]
    settings = yield from config_values(GROUP, groups, [QUEUE_SETTING], on_refusal=note_as_unknown)
    return [
        name_beside(group, queue)
        for group, values in settings.items()
        if (queue := values.get(QUEUE_SETTING))
    ]


@attrs.define
class _LetterSearch:
    """Searches dead-letter topics for the report's record, within one budget for all of them."""

    topology: Topology
    report: RecordReport
    codecs: Codecs
    letters: int = 0
    """The number of records read so far."""
    size_bytes: int = 0
    """The bytes read so far."""

    @property
    def is_spent(self) -> bool:
        matches = len(self.report.dead_letters)
        return self.letters >= LETTERS_MAX or self.size_bytes >= LETTER_BYTES_MAX or matches >= FOUND_MAX

    def topic(self, name: str) -> Steps[bool]:
        """Search a queue, its likeliest partition first; return whether the search came to the end."""
        (topic,) = (yield from fetch_metadata([name], self.topology)).topics
        check_exists(topic.error_code, name)
        count, report = len(topic.partitions), self.report
        partitions = [TopicPartition(name, (report.partition + step) % count) for step in range(count)]
        starts = dict((yield from offsets_at(self.topology, partitions, EARLIEST)))
        ends = yield from offsets_at(self.topology, partitions, LATEST)
        times = [event.time_us // 1000 for event in report.events if event.kind == "appended"]
        times += [report.record.timestamp] if report.record else []
        long = [partition for partition in partitions if ends[partition] - starts[partition] > SHORT_QUEUE]
        if times and long:
            starts |= yield from offsets_at(self.topology, long, max(min(times) - CLOCK_SKEW_MS, 0))
        for partition in partitions:
            if not (yield from self._partition(partition, starts[partition], ends[partition])):
                return False
        return True

    def _partition(self, partition: TopicPartition, offset: int, end: int) -> Steps[bool]:
        """Search a range of offsets. Return False if the budget has run out before its end."""
        wanted = *self.report.place, self.report.offset
        while 0 <= offset < end:
            letters, offset = yield from read_letters(
                self.topology, partition, range(offset, end), self.codecs
            )
            if not letters:
                break
            for letter in letters:
                if self.is_spent:
                    return False
                self.letters += 1
                self.size_bytes += record_bytes(letter)
                facts = letter_facts(letter)
                if facts and (facts.topic, facts.partition, facts.offset) == wanted:
                    self.report.dead_letters.append(
                        LetterFacts(*partition, letter.offset, facts.consumer, facts.reason, facts.deliveries)
                    )
        return True
