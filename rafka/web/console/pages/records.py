"""The record browser: pages, the live tail, one record, and downloads."""

from collections.abc import AsyncIterator, Mapping
from urllib.parse import quote

from starlette.responses import Response, StreamingResponse

from rafka.client.errors import ClientError
from rafka.core.errors import RafkaError
from rafka.core.record.reader import RecordRow
from rafka.formats.envelope import write_envelopes
from rafka.web.console.errors import explained
from rafka.web.console.page import PageRequest
from rafka.web.console.records.content import FORMATS, NULL, RecordContent, ShownRecord
from rafka.web.console.records.query import (
    PAGE_RECORDS,
    STARTS,
    RecordQuery,
    linked_record,
    ranges_of,
    ranges_text,
)
from rafka.web.console.records.scan import RUN_RECORDS, RecordPage, forward
from rafka.web.console.rendering import url

SELECTION = ("partition", "key", "filter", "format", "key_format", "committed")
PROBLEMS_MAX = 5


async def browse(page: PageRequest) -> Response:
    """Show a page of records. A mistake in the form is shown below it."""
    shown = {"partitions": len((await page.topic()).partitions), "starts": STARTS, "formats": FORMATS}
    try:
        query = RecordQuery(page)
        logs = await query.logs()
        found = await query.page(await query.ranges(logs), is_backward=query.start == "newest")
    except RafkaError as error:
        if page.is_fragment:
            raise
        status = explained(error).status if isinstance(error, ClientError) else 200
        return page.render("topic/browse.html", status, found=None, problem=str(explained(error)), **shown)
    start = {name: page.text(name) or None for name in ("from", "position")}
    is_encoded = any(
        one.is_json and one.kind != "JSON" for row in found.records for one in (row.key, row.value)
    )
    return page.render(
        "topic/results.html" if page.is_fragment else "topic/browse.html",
        total=sum(map(len, logs.values())),
        more=page.link(rest=ranges_text(found.rest), live=None) if found.rest else None,
        is_unfinished=bool(found.rest) and not query.errors and len(found.records) < PAGE_RECORDS,
        download=_link(page, "download", **start),
        decoded=_link(page, "download", **start, decoded="on") if is_encoded else None,
        **_results(page, query, found, logs),
        **shown,
    )


async def tail(page: PageRequest) -> Response:
    """Show the newest of the records that were written since the last look."""
    query = RecordQuery(page)
    logs, seen = await query.logs(), ranges_of(page.content("seen"))
    new = {
        index: range(max(log.start, seen.get(index, range(0)).stop), log.stop) for index, log in logs.items()
    }
    found = await query.page(new, is_backward=True)
    return page.render("topic/tail.html", **_results(page, query, found, seen | logs))


async def detail(page: PageRequest) -> Response:
    """Show one record whole."""
    place, row = await linked_record(page)
    decoder = RecordQuery(page).decoder(row)
    record = await decoder.record(place.partition, row)
    template = "topic/record_body.html" if page.is_fragment else "topic/record.html"
    return page.render(template, record=record, is_masked=bool(decoder.masks), formats=FORMATS)


async def download_value(page: PageRequest) -> Response:
    """Send the bytes of one value."""
    place, row = await linked_record(page)
    decoder = RecordQuery(page).decoder(row)
    record = await decoder.record(place.partition, row)
    suffix = {"JSON": "json", "text": "txt"}.get(record.value.kind, "bin")
    value = _as_shown(record)[1] if decoder.masks else row[1]
    return Response(value, headers=_attachment(f"{place}-{record.offset}.{suffix}"))


async def download(page: PageRequest) -> Response:
    """Stream all records of a query, partition by partition, as `rafka consume --json` prints them.

    With `decoded`, keys and values are the JSON that the pages show.
    """
    query = RecordQuery(page)
    ranges = await query.ranges(await query.logs())
    if query.errors:
        raise query.errors[0]
    for partition in list(ranges)[:1]:  # a refusal must come before the response begins
        await query.fetch(partition, ranges[partition].stop)

    async def lines() -> AsyncIterator[bytes]:
        for partition, offsets in ranges.items():
            async for rows, _ in forward(query.fetch, partition, offsets):
                chosen = await _exported(page, query, partition, rows)
                yield write_envelopes((query.topic, partition), chosen, is_base64=False)

    return StreamingResponse(lines(), headers=_attachment(f"{query.topic}.jsonl"))


def _results(
    page: PageRequest, query: RecordQuery, found: RecordPage, logs: Mapping[int, range]
) -> dict[str, object]:
    return {
        "found": found,
        "is_search": query.is_search,
        "left": sum(map(len, found.rest.values())),
        "problems": [str(explained(error)) for error in query.errors[:PROBLEMS_MAX]],
        "tail": _link(
            page, "tail", seen=ranges_text({index: range(log.stop) for index, log in logs.items()})
        ),
    }


def _link(page: PageRequest, action: str, **more: object) -> str:
    chosen = {name: page.text(name) or None for name in SELECTION}
    return url("/topics", page.text("topic"), action, **chosen, **more)


async def _exported(
    page: PageRequest, query: RecordQuery, partition: int, rows: list[RecordRow]
) -> list[RecordRow]:
    is_decoded = bool(page.text("decoded"))
    if not (is_decoded or query.is_search or any(query.decoder(row).masks for row in rows)):
        return rows
    chosen = []
    for index, row in enumerate(rows):
        if index % RUN_RECORDS == 0:
            await query.prepare(rows[index : index + RUN_RECORDS])
        if (record := await query.select(partition, row)) is None:
            continue
        if query.decoder(row).masks:
            chosen.append(_as_shown(record))
        else:
            chosen.append(_decoded(row, record) if is_decoded else row)
    return chosen


def _decoded(row: RecordRow, record: ShownRecord) -> RecordRow:
    key, value, *_ = _as_shown(record)
    return key if record.key.is_json else row[0], value if record.value.is_json else row[1], *row[2:]


def _as_shown(record: ShownRecord) -> RecordRow:
    def bytes_of(content: RecordContent) -> bytes | None:
        return None if content == NULL else content.text.encode(errors="backslashreplace")

    headers = tuple((name, bytes_of(one)) for name, one in record.headers)
    return bytes_of(record.key), bytes_of(record.value), headers, record.timestamp, record.offset


def _attachment(name: str) -> dict[str, str]:
    return {
        "content-type": "application/octet-stream",
        "content-disposition": f'attachment; filename="{quote(name, safe="")}"',
    }
