"""Dead-letter queues, and redriving their records.

A "letter" is a record in such a queue. To "redrive" it is to append the failed record again to the partition that
it came from. The letter stays in its queue. `redrives.py` records which letters were redriven, so "Redrive all"
repeats one only after a failure between the write and the commit of that progress.

A `RecordRow` is a tuple of key, value, headers, timestamp and offset.
"""

from collections import Counter
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import suppress
from functools import partial

from starlette.responses import Response

from rafka.client.errors import NotAuthorized
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition
from rafka.client.reports.dead_letters import (
    QUEUE_ENABLED,
    QUEUE_NAME,
    SHARE_PREFIX,
    LetterContent,
    LetterOrigin,
    content_of,
    origin_of,
)
from rafka.client.reports.lineage.report import declared_queues
from rafka.client.reports.records import offsets_at
from rafka.client.script import persist
from rafka.core.errors import RafkaError
from rafka.core.record.reader import RecordRow
from rafka.formats.units import counted
from rafka.web.console.errors import explained
from rafka.web.console.letters import FailedRecords, committed_letters
from rafka.web.console.page import PageError, PageRequest, SortKeys
from rafka.web.console.records.content import MASK, RecordContent, ShownRecord
from rafka.web.console.records.query import (
    PAGE_RECORDS,
    RecordQuery,
    linked_record,
    ranges_of,
    ranges_text,
)
from rafka.web.console.records.scan import CODECS, RecordScan
from rafka.web.console.records.transactions import ABORTED, OPEN, record_state
from rafka.web.console.redrives import METADATA_CHARS_MAX, RedriveProgress, read_progress, store_progress
from rafka.web.console.rendering import url
from rafka.web.console.topics import settings_of, usages_of

DESCRIBED_TOPICS_MAX = 1000
LETTERS_MAX = 10_000
"""The number of letters in one "Redrive all"."""
COUNTED_OFFSETS_MAX = 500
"""The most offsets that a page reads to count a queue's letters. Beyond that, transaction markers count too."""
COUNTED_BYTES_MAX = 1 << 20
"""The size of the largest queue that the list of queues reads for that purpose."""
STEPS_REPEAT = (
    "A record that has failed in a later step of a topology is sent as it is in the source topic, so all steps run "
    "again. Those that had succeeded will count or write it twice."
)
NO_COPY = RecordContent("no copy", "", None)
"""Shown in place of a value if a letter has no copy of its record, and the original cannot be read."""
AUDIENCE = "Every group that reads the topic gets the record again. The letter stays in the queue."


async def listing(page: PageRequest) -> Response:
    """Show the topics that are dead-letter queues by their name, their settings or a program's declaration."""
    topics = {topic.name or "": topic for topic in (await page.admin.metadata(None)).topics}
    names = set(filter(QUEUE_NAME.search, topics))
    names |= topics.keys() & set(await page.admin.perform(declared_queues, CODECS))
    if 0 < len(topics) <= DESCRIBED_TOPICS_MAX:
        settings = await settings_of(page, topics, [QUEUE_ENABLED])
        names |= {name for name, configs in settings.items() if configs.get(QUEUE_ENABLED) == "true"}
    matches = page.matching(sorted(names), str)
    usages = await usages_of(page, [topics[name] for name in matches if page.is_sorted_by("Letters", "Size")])
    orders: SortKeys[str] = {
        "Queue": str.casefold,
        "Letters": lambda name: usages[name].records,
        "Size": lambda name: usages[name].size_bytes,
    }
    queues = page.listed(matches, orders=orders)
    usages = usages or await usages_of(page, [topics[name] for name in queues.rows])
    counts = {name: usages[name].records for name in queues.rows}
    for name, offset_count in counts.items():
        if (
            0 < (offset_count or 0) <= COUNTED_OFFSETS_MAX
            and (usages[name].size_bytes or 0) <= COUNTED_BYTES_MAX
        ):
            with suppress(RafkaError):
                counts[name] = await _count_letters(page, name, len(topics[name].partitions))
    return page.render("group/queues.html", queues=queues, usages=usages, counts=counts)


async def _count_letters(page: PageRequest, topic: str, partition_count: int) -> int:
    partitions = [TopicPartition(topic, index) for index in range(partition_count)]
    starts = await page.admin.perform(offsets_at, partitions, EARLIEST)
    ends = await page.admin.perform(offsets_at, partitions, LATEST)
    count = 0
    for partition in partitions:
        async for rows, _ in committed_letters(page, partition, range(starts[partition], ends[partition])):
            count += len(rows)
    return count


async def _count_waiting(
    page: PageRequest, logs: Mapping[int, range], progress: Mapping[int, RedriveProgress]
) -> tuple[int, bool]:
    """Return the number of letters that were not redriven, and whether it is exact instead of an upper bound."""
    offset_count = sum(progress[index].waiting(log) for index, log in logs.items())
    if offset_count <= COUNTED_OFFSETS_MAX:
        with suppress(RafkaError):
            count = 0
            for index, log in logs.items():
                async for rows, _ in _letters(page, index, progress[index].rest(log)):
                    count += sum(not progress[index].has_passed(row[4]) for row in rows)
            return count, True
    return offset_count, False


def _letters(page: PageRequest, partition: int, offsets: range) -> AsyncIterator[tuple[list[RecordRow], int]]:
    return committed_letters(page, TopicPartition(page.text("topic"), partition), offsets)


def _source_of_intermediate(letter: RecordRow) -> tuple[str, int, int] | None:
    """Return the position of a letter's source record, if the letter holds an intermediate result."""
    origin = origin_of(letter[2])
    return origin[:3] if origin and content_of(letter, origin) is LetterContent.INTERMEDIATE else None


async def queue(page: PageRequest) -> Response:
    """Show the letters of a queue, newest first."""
    query = RecordQuery(page)
    logs = await query.logs()
    origins: dict[tuple[int, int], LetterOrigin | None] = {}
    originals = FailedRecords(page)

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
    waiting, is_exact = await _count_waiting(page, logs, progress)
    more = page.link(rest=ranges_text(result.rest)) if result.rest else None
    return page.render(
        "group/letters.html",
        letters=result.records,
        origins=origins,
        progress=progress,
        waiting=waiting,
        is_exact=is_exact,
        more=more,
        problem=explained(errors[0]) if errors else None,
    )


async def redrive_one(page: PageRequest) -> Response:
    """Send one letter back, and note that for "Redrive all"."""
    queue_partition, letter = await linked_record(page)
    state = await page.admin.perform(record_state, queue_partition, letter[4])
    if state in (ABORTED, OPEN):
        raise PageError(f"The letter's transaction is {state}, so its program has not given the record up.")
    target, record = await FailedRecords(page).of(letter)
    back, offset = url("/dead-letters", queue_partition.topic), letter[4]
    if not page.is_confirmed:
        effect = f"This appends the failed record to {target}. {AUDIENCE}"
        if _source_of_intermediate(letter):
            effect += f" {STEPS_REPEAT}"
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
            return page.done(await _redrive(page, ranges), back)
    plan, room = {}, LETTERS_MAX
    targets: Counter[str] = Counter()
    repeats_steps = False
    for partition, progress in (await _progress(page, logs)).items():
        plan[partition] = progress.rest(logs[partition])[:room]
        room -= len(plan[partition])
        async for rows, _ in _letters(page, partition, plan[partition]):
            waiting = [row for row in rows if not progress.has_passed(row[4])]
            repeats_steps |= any(map(_source_of_intermediate, waiting))
            origins = (origin_of(row[2]) for row in waiting)
            targets.update(origin.topic if origin else "(none named: skipped)" for origin in origins)
    effect = (
        f"This appends the failed records of {counted(targets.total(), 'letter')} to their topics. "
        "Every group that reads those topics gets them again. The letters stay in the queue."
    )
    if repeats_steps:
        effect += f" {STEPS_REPEAT}"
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


async def _redriven_sources(page: PageRequest) -> set[tuple[str, int, int]]:
    """Return the source records that the latest redrives have sent for letters with intermediate results."""
    logs = await RecordQuery(page).logs()
    sources: set[tuple[str, int, int]] = set()
    for partition, progress in (await _progress(page, logs)).items():
        start = max(logs[partition].start, progress.position - LETTERS_MAX)
        end = max(progress.singles, default=progress.position - 1) + 1
        async for rows, _ in _letters(page, partition, range(start, end)):
            passed = (row for row in rows if progress.has_passed(row[4]))
            sources.update(filter(None, map(_source_of_intermediate, passed)))
    return sources


async def _redrive(page: PageRequest, ranges: Mapping[int, range]) -> str:
    """Redrive the waiting letters in these ranges of offsets, and return a summary for the user."""
    originals = FailedRecords(page)
    sent = 0
    skipped = []
    sent_sources: set[tuple[str, int, int]] | None = None
    async with page.session.producer() as producer:
        for partition, progress in (await _progress(page, ranges)).items():
            offsets = progress.rest(ranges[partition])
            # Commit first, so that a user who may not commit fails before any letter is sent.
            await _store(page, partition, progress.moved(offsets.start))
            async for rows, end in _letters(page, partition, offsets):
                records = []
                for row in (letter for letter in rows if not progress.has_passed(letter[4])):
                    try:
                        (topic, index), original = await originals.of(row)
                    except PageError as error:
                        skipped.append(str(error))
                        continue
                    if source := _source_of_intermediate(row):
                        if sent_sources is None:
                            sent_sources = await _redriven_sources(page)
                        if source in sent_sources:
                            skipped.append(
                                f"The record of the letter at offset {row[4]} was sent for another letter."
                            )
                            continue
                        sent_sources.add(source)
                    records.append(
                        await producer.enqueue(
                            topic, original.value, key=original.key, headers=original.headers, partition=index
                        )
                    )
                await producer.flush()
                sent += len([await producer.confirmed(delivery) for delivery in records])
                await _store(page, partition, progress.moved(end))
    return f"Redrove {counted(sent, 'letter')}." + (
        f" Skipped {len(skipped):,}. {skipped[0]}" if skipped else ""
    )
