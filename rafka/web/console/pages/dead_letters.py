"""Dead-letter queues, and redriving their records.

A "letter" is a record in such a queue. To "redrive" it is to append the failed record again to the partition that
it came from. The letter stays in its queue. `redrives.py` records which letters were redriven, so "Redrive all"
repeats one only after a failure between the write and the commit of that progress.

A `RecordRow` is a tuple of key, value, headers, timestamp and offset.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial

from starlette.responses import Response

from rafka.client.errors import NotAuthorized, NotThere
from rafka.client.offsets import EARLIEST, TopicPartition
from rafka.client.reports.dead_letters import QUEUE_NAME, SHARE_PREFIX, LetterOrigin, origin_of
from rafka.client.reports.records import fetch_batches, offsets_at
from rafka.client.script import persist
from rafka.core.errors import RafkaError
from rafka.core.record.builder import Record
from rafka.core.record.reader import RecordRow
from rafka.formats.units import counted
from rafka.web.console.errors import explained
from rafka.web.console.page import INT64_MAX, PageError, PageRequest, SortKeys
from rafka.web.console.records.content import MASK, RecordContent, ShownRecord
from rafka.web.console.records.query import (
    PAGE_RECORDS,
    RecordQuery,
    linked_record,
    ranges_of,
    ranges_text,
)
from rafka.web.console.records.scan import CODECS, RecordScan, forward
from rafka.web.console.redrives import METADATA_CHARS_MAX, RedriveProgress, read_progress, store_progress
from rafka.web.console.rendering import url
from rafka.web.console.topics import settings_of, usages_of

ENABLED = "errors.deadletterqueue.group.enable"
"""The topic setting that allows share groups to use the topic as a dead-letter queue."""
DESCRIBED_TOPICS_MAX = 1000
LETTERS_MAX = 10_000
"""The number of letters in one "Redrive all"."""
NO_COPY = RecordContent("no copy", "", None)
"""Shown in place of a value if a letter has no copy of its record, and the original cannot be read."""
AUDIENCE = "Every group that reads the topic gets the record again. The letter stays in the queue."


async def listing(page: PageRequest) -> Response:
    """Show the topics that are dead-letter queues by their name or their settings."""
    topics = {topic.name or "": topic for topic in (await page.admin.metadata(None)).topics}
    names = set(filter(QUEUE_NAME.search, topics))
    if 0 < len(topics) <= DESCRIBED_TOPICS_MAX:
        settings = await settings_of(page, topics, [ENABLED])
        names |= {name for name, configs in settings.items() if configs.get(ENABLED) == "true"}
    matches = page.matching(sorted(names), str)
    usages = await usages_of(page, [topics[name] for name in matches if page.is_sorted_by("Letters", "Size")])
    orders: SortKeys[str] = {
        "Queue": str.casefold,
        "Letters": lambda name: usages[name].records,
        "Size": lambda name: usages[name].size_bytes,
    }
    queues = page.listed(matches, orders=orders)
    usages = usages or await usages_of(page, [topics[name] for name in queues.rows])
    return page.render("group/queues.html", queues=queues, usages=usages)


async def queue(page: PageRequest) -> Response:
    """Show the letters of a queue, newest first."""
    query = RecordQuery(page)
    logs = await query.logs()
    origins: dict[tuple[int, int], LetterOrigin | None] = {}
    originals = _Originals(page)

    async def select(partition: int, row: RecordRow) -> ShownRecord:
        origin, decoder = origin_of(row[2]), query.decoder(row)
        if origin and decoder.masks and origin.prefix != SHARE_PREFIX:
            origin = origin._replace(reason=MASK)  # an exception's message often quotes the record
        origins[partition, row[4]] = origin
        # A share group's letter without a key and a value only points to its record.
        if origin and origin.prefix == SHARE_PREFIX and row[:2] == (None, None):
            try:
                _, record = await originals.of(row)
            except RafkaError:
                return (await decoder.record(partition, row))._replace(value=NO_COPY)
            row = record.key, record.value, tuple(record.headers), *row[3:]
        return await decoder.record(partition, row)

    scan = RecordScan(query.fetch, select, True, PAGE_RECORDS, None, query.prepare)
    result = await scan.page(await query.ranges(logs))
    errors = [*query.errors, *result.errors.values()]
    if errors and not result.records:
        raise errors[0]
    progress = dict.fromkeys(logs, RedriveProgress())
    with suppress(NotAuthorized):
        progress = await _progress(page, logs)
    more = page.link(rest=ranges_text(result.rest)) if result.rest else None
    return page.render(
        "group/letters.html",
        letters=result.records,
        origins=origins,
        progress=progress,
        waiting=sum(progress[index].waiting(log) for index, log in logs.items()),
        more=more,
        problem=explained(errors[0]) if errors else None,
    )


async def redrive_one(page: PageRequest) -> Response:
    """Send one letter back, and note that for "Redrive all"."""
    queue_partition, letter = await linked_record(page)
    target, record = await _Originals(page).of(letter)
    back, offset = url("/dead-letters", queue_partition.topic), letter[4]
    if not page.is_confirmed:
        effect = f"This appends the failed record to {target}. {AUDIENCE}"
        with suppress(NotAuthorized):
            if (await _progress(page, [queue_partition.partition]))[queue_partition.partition].has_passed(
                offset
            ):
                effect = f"This letter was redriven before. {effect}"
        return page.confirm("Redrive letter", effect, back)
    async with page.state.redrives, page.session.producer() as producer:
        sent = await producer.send(
            target.topic, record.value, key=record.key, headers=record.headers, partition=target.partition
        )
        notice = f"Redrove the letter to offset {sent.offset} of {target}."
        try:
            progress = (await _progress(page, [queue_partition.partition]))[queue_partition.partition]
            start = (await page.admin.perform(offsets_at, [queue_partition], EARLIEST))[queue_partition]
            await _store(page, queue_partition.partition, progress.moved(start, [offset]))
        except RafkaError as error:
            notice += f" “Redrive all” would send it again, since that was not noted: {explained(error)}"
    return page.done(notice, back)


async def redrive_all(page: PageRequest) -> Response:
    """Send back the letters that were waiting when the question was asked."""
    query = RecordQuery(page)
    logs, back = await query.logs(), url("/dead-letters", query.topic)
    if query.errors:
        raise query.errors[0]
    if page.is_confirmed:
        plan = ranges_of(page.content("plan"))
        async with page.state.redrives:
            ranges = {index: range(logs[index].start, plan[index].stop) for index in plan if index in logs}
            return page.done(await _redrive(page, query, ranges), back)
    plan, room = {}, LETTERS_MAX
    targets: Counter[str] = Counter()
    for partition, progress in (await _progress(page, logs)).items():
        plan[partition] = progress.rest(logs[partition])[:room]
        room -= len(plan[partition])
        async for rows, _ in forward(query.fetch, partition, plan[partition]):
            origins = (origin_of(row[2]) for row in rows if not progress.has_passed(row[4]))
            targets.update(origin.topic if origin else "(none named: skipped)" for origin in origins)
    effect = (
        f"This appends the failed records of {counted(targets.total(), 'letter')} to their topics. "
        "Every group that reads those topics gets them again. The letters stay in the queue."
    )
    if not room:
        effect += f" One redrive takes at most {LETTERS_MAX:,} letters: repeat it for the rest."
    table = [("To topic", "Letters"), *targets.most_common()]
    return page.confirm("Redrive all", effect, back, table=table, plan={"plan": ranges_text(plan)})


async def _progress(page: PageRequest, indexes: Iterable[int]) -> dict[int, RedriveProgress]:
    """Read the progress. It waits longer than other scripts: a cluster's first group takes a while."""
    steps = persist(partial(read_progress, page.admin.topology, page.text("topic"), list(indexes)))
    return await page.admin.run(steps, "reading the redriven letters")


async def _store(page: PageRequest, partition: int, progress: RedriveProgress) -> None:
    """Commit the progress in one partition of the queue. Raises PageError if it does not fit an offset's metadata."""
    if len(progress.metadata) > METADATA_CHARS_MAX:
        raise PageError(f"{len(progress.singles) - 1:,} letters of this partition were redriven singly.")
    queue_partition = TopicPartition(page.text("topic"), partition)
    steps = persist(partial(store_progress, page.admin.topology, queue_partition, progress))
    await page.admin.run(steps, "noting the redriven letters")


async def _redrive(page: PageRequest, query: RecordQuery, ranges: Mapping[int, range]) -> str:
    """Redrive the waiting letters in these ranges of offsets, and return a summary for the user."""
    originals = _Originals(page)
    sent = 0
    skipped = []
    async with page.session.producer() as producer:
        for partition, progress in (await _progress(page, ranges)).items():
            offsets = progress.rest(ranges[partition])
            # Commit first, so that a user who may not commit fails before any letter is sent.
            await _store(page, partition, progress.moved(offsets.start))
            async for rows, rest in forward(query.fetch, partition, offsets):
                records = []
                for row in (letter for letter in rows if not progress.has_passed(letter[4])):
                    try:
                        (topic, index), original = await originals.of(row)
                    except PageError as error:
                        skipped.append(str(error))
                        continue
                    records.append(
                        await producer.enqueue(
                            topic, original.value, key=original.key, headers=original.headers, partition=index
                        )
                    )
                await producer.flush()
                sent += len([await producer.confirmed(delivery) for delivery in records])
                await _store(page, partition, progress.moved(min(rest.start, offsets.stop)))
    return f"Redrove {counted(sent, 'letter')}." + (
        f" Skipped {len(skipped):,}. {skipped[0]}" if skipped else ""
    )


class _Originals:
    """Restores the records that letters stand for."""

    def __init__(self, page: PageRequest) -> None:
        self._page = page
        self._partitions: dict[str, int] = {}
        self._batch: dict[tuple[TopicPartition, int], RecordRow] = {}

    async def _original(self, partition: TopicPartition, offset: int) -> RecordRow | None:
        """Return a record. Its batch is kept, since the next letter is usually of the same one."""
        if (partition, offset) not in self._batch:
            batches = await self._page.admin.perform(fetch_batches, partition, offset, 1)
            self._batch = {
                (partition, row[4]): row for batch in batches for row in batch.rows(CODECS, 0, INT64_MAX)
            }
        return self._batch.get((partition, offset))

    async def of(self, letter: RecordRow) -> tuple[TopicPartition, Record]:
        """Return a letter's record and its partition. Raises PageError if either is lost."""
        key, value, headers, _, offset = letter
        if (origin := origin_of(headers)) is None:
            raise PageError(f"The letter at offset {offset} has no headers that name its origin.")
        partition = TopicPartition(origin.topic, origin.partition)
        if origin.topic not in self._partitions:
            self._partitions[origin.topic] = 0
            with suppress(NotThere):
                self._partitions[origin.topic] = len((await self._page.topic(origin.topic)).partitions)
        if origin.partition >= self._partitions[origin.topic]:
            raise PageError(f"The letter at offset {offset} came from {partition}, which no longer exists.")
        if origin.prefix == SHARE_PREFIX:
            # A share group's letter lacks the record's headers, and may lack its key and value too. So the
            # original is preferred, unless it differs from the letter's copy.
            is_copy = (key, value) != (None, None)
            original = await self._original(partition, origin.offset)
            if original is not None and (not is_copy or original[:2] == (key, value)):
                return partition, Record(*original[:3])
            if not is_copy:
                raise PageError(
                    f"The letter at offset {offset} holds no copy of its record, which is deleted."
                )
        return partition, Record(
            key, value, tuple(header for header in headers if not header[0].startswith(origin.prefix))
        )
