"""Writes records: one from a form, many from a file, or a copy of one."""

import asyncio
import json
import re
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from itertools import islice

from starlette.datastructures import UploadFile
from starlette.responses import Response

from rafka.core.errors import RafkaError
from rafka.core.record.builder import Record
from rafka.core.record.schema_id import PREFIX_BYTES, schema_id_of
from rafka.formats.documents import documents, element
from rafka.formats.envelope import read_envelopes
from rafka.formats.stream import CHUNK_BYTES, InputError, InputRecord, split, text_of, without_marks
from rafka.formats.strict_json import JsonText, load_json
from rafka.formats.table import TableFormat
from rafka.formats.units import counted
from rafka.web.console.errors import explained
from rafka.web.console.page import PageError, PageRequest
from rafka.web.console.records.query import RecordQuery, linked_record
from rafka.web.console.rendering import url
from rafka.web.large_json import is_large, off_loop
from rafka.web.serving import BODY_BYTES_MAX

KEY_ENCODINGS = {"text": "Text", "hex": "Hex", "schema": "JSON, encoded by the topic's latest schema"}
VALUE_ENCODINGS = {
    "text": "Text",
    "json": "JSON",
    "msgpack": "JSON, encoded as MessagePack",
    **KEY_ENCODINGS,
    "null": "Null (a tombstone)",
}
FILE_KINDS = {
    "auto": "Detect",
    "json": "JSON lines or an array: each is a value",
    "records": "Whole records, as downloaded",
    "csv": "CSV with a header: each row is a JSON object",
    "lines": "Text: each line is a value",
}
CHARSETS = ("auto", "cp1252", "cp1250", "cp1251", "latin-1", "shift-jis", "gb18030")
SEPARATORS = {"auto": None, "comma": ",", "semicolon": ";", "tab": "\t", "bar": "|"}
FIELDS = ("key", "key_encoding", "value", "value_encoding", "headers", "partition")
OPTION_NAMES = {
    ", or --binary for raw bytes": "",
    "--encoding": "“Encoding”",
    "--header-line": "“Header line”",
    "--csv-separator": "“Separator”",
    "--json-lines": "“Whole records”",
    "--json-array": "“JSON lines”",
}
"""The fields of the form that stand for the options in the parsers' messages."""
RECORDS_PER_FLUSH = 2000


async def form(page: PageRequest) -> Response:
    """Show the forms, filled in from a record if the link names one."""
    return await _form(page, *await _draft(page)) if page.text("offset") else await _form(page, {})


async def one_record(page: PageRequest) -> Response:
    """Write the record of the form. After a mistake the form keeps its contents."""
    partitions = len((await page.topic()).partitions)
    try:
        key = (
            await _encoded(page, "key", page.choice("key_encoding", KEY_ENCODINGS))
            if page.content("key")
            else None
        )
        value = await _encoded(page, "value", page.choice("value_encoding", VALUE_ENCODINGS))
        headers = tuple((name, text.encode()) for name, text in page.pairs("headers"))
        partition = page.number("partition", high=partitions - 1) if page.text("partition") else None
        return await _send(page, Record(key, value, headers), partition)
    except RafkaError as error:
        return await _form(page, {name: page.content(name) for name in FIELDS}, explained(error))


async def again(page: PageRequest) -> Response:
    """Append an exact copy of a record to its partition."""
    place, row = await linked_record(page)
    if page.is_confirmed:
        return await _send(page, Record(*row[:3]), place.partition)
    effect = (
        f"This appends a copy of offset {row[4]} to {place}. Every group that reads the topic will get it."
    )
    return page.confirm("Produce again", effect, url("/topics", *place, row[4]))


async def upload(page: PageRequest) -> Response:
    """Write the records of a file. The file is parsed twice, so a mistake in it sends nothing."""
    topic, partitions = page.text("topic"), len((await page.topic()).partitions)
    notices: list[str] = []
    try:
        total = sum([len(some) async for some in _chunks(page, partitions, notices.append)])
    except InputError as error:
        return await _form(
            page, {}, PageError(f"Nothing was sent. Line {error.line}: {_reworded(str(error))}")
        )
    except RafkaError as error:
        return await _form(page, {}, explained(error))
    if not total:
        return await _form(page, {}, PageError("Nothing was sent. The file has no records."))
    sent = 0
    async with page.session.producer() as producer:
        async for entries in _chunks(page, partitions, lambda _: None):
            deliveries = []
            for line, one, index in entries:
                delivery = await producer.enqueue(
                    topic,
                    one.value,
                    key=one.key,
                    headers=one.headers,
                    partition=index,
                    timestamp=one.timestamp,
                )
                deliveries.append((line, delivery))
            await producer.flush()
            failures = [(line, explained(one.error)) for line, one in deliveries if one.error is not None]
            sent += len(deliveries) - len(failures)
            if failures:
                line, why = failures[0]
                raise PageError(f"{sent:,} of {total:,} records were sent. Line {line}: {why}", why.status)
    remarks = "".join(f" Note: {_reworded(notice)}." for notice in notices)
    return page.done(f"Sent {counted(sent, 'record')}.{remarks}", url("/topics", topic))


async def _form(page: PageRequest, draft: dict[str, str], problem: PageError | None = None) -> Response:
    """Show the forms. A topic's schemas are chosen in advance, since its consumers could not read plain JSON."""
    encodings = {}
    with suppress(TimeoutError):
        async with asyncio.timeout(page.settings.timeout_ms / 2000):
            for name in ("value", "key"):
                with suppress(RafkaError):
                    await _latest_id(page, name)
                    encodings[f"{name}_encoding"] = "schema"
    return page.render(
        "topic/produce.html",
        200 if problem is None else problem.status,
        problem=problem,
        partitions=len((await page.topic()).partitions),
        draft=dict.fromkeys(FIELDS, "") | encodings | draft,
        by_schema=page.text("by_schema") if "kind" in page.form else "value_encoding" in encodings,
        key_encodings=KEY_ENCODINGS,
        value_encodings=VALUE_ENCODINGS,
        kinds=FILE_KINDS,
        charsets=CHARSETS,
        separators=list(SEPARATORS),
        bytes_max=BODY_BYTES_MAX,
    )


async def _draft(page: PageRequest) -> tuple[dict[str, str], PageError | None]:
    """Return a record as the form's fields, and a warning. Bytes that a field would change are written in hex."""
    place, row = await linked_record(page)
    decoder = RecordQuery(page).decoder(row)
    if decoder.masks:
        raise PageError("A record of a topic with masked fields cannot be edited.", 403)
    record = await decoder.record(place.partition, row)
    lines = [
        f"{name}={one.text}"
        for (name, one), (_, data) in zip(record.headers, row[2], strict=True)
        if one.text.encode() == data and "=" not in name and (name + one.text).isprintable()
    ]
    draft = {"partition": str(place.partition), "headers": "\n".join(lines)}
    for name, data, content in (("key", row[0], record.key), ("value", row[1], record.value)):
        plain = {"text": "text", "JSON": "json", "MessagePack": "msgpack", "hex": "hex", "null": "null"}
        text, encoding = content.text, plain.get(content.kind, "schema")
        # The form encodes only the first message of a Protobuf schema.
        is_other_message = content.kind.startswith("Protobuf #") and data and data[PREFIX_BYTES]
        if data and (
            is_other_message or "\r" in text or (name == "key" and ("\n" in text or encoding == "msgpack"))
        ):
            text, encoding = data.hex(" "), "hex"
        draft |= {name: text, f"{name}_encoding": encoding}
    lost = len(row[2]) - len(lines)
    warning = f"The copy lacks {counted(lost, 'header')} that a line of text cannot hold. “Produce again” keeps all."
    return draft, PageError(warning, 200) if lost else None


async def _encoded(page: PageRequest, name: str, encoding: str) -> bytes | None:
    text = page.content(name).replace("\r\n", "\n")  # browsers send each line end as CR LF
    try:
        match encoding:
            case "null":
                return None
            case "hex":
                return bytes.fromhex(text)
            case "json" | "msgpack":
                return await off_loop(_from_json, text.encode(), encoding)
            case "schema":
                value = JsonText(await off_loop(_from_json, text.encode(), "json"))
                return await page.registry.encode(value, await _latest_id(page, name))
            case _:
                pass
    except (ValueError, OverflowError, RecursionError) as error:
        raise PageError(
            f"The {name} is not valid {'hex' if encoding == 'hex' else 'JSON'}: {error}"
        ) from error
    return text.encode()


def _from_json(data: bytes, encoding: str) -> bytes:
    """Check JSON, and return it as it is or as MessagePack. Raises ValueError."""
    content = json.loads(data.decode())
    if encoding == "json":
        return data
    import msgpack

    return bytes(msgpack.packb(content))


async def _latest_id(page: PageRequest, side: str) -> int:
    """Return the id of the latest schema for the topic's "key" or "value"."""
    latest = await page.registry.get(url("/subjects", f"{page.text('topic')}-{side}", "versions", "latest"))
    return int(latest["id"])


async def _send(page: PageRequest, record: Record, partition: int | None) -> Response:
    topic = page.text("topic")
    async with page.session.producer() as producer:
        sent = await producer.send(
            topic, record.value, key=record.key, headers=record.headers, partition=partition
        )
    return page.done(f"Wrote offset {sent.offset} of partition {sent.partition}.", url("/topics", topic))


async def _chunks(
    page: PageRequest, partitions: int, notify: Callable[[str], None]
) -> AsyncIterator[list[InputRecord]]:
    """Yield the records of the form's file as they will be sent. Raises InputError."""
    entries = _entries(page, notify)
    schema_id = await _latest_id(page, "value") if page.text("by_schema") else None
    while some := await asyncio.to_thread(lambda: list(islice(entries, RECORDS_PER_FLUSH))):
        for one in some:
            if (one.partition or 0) >= partitions:
                raise InputError(one.line, f"there is no partition {one.partition}: tick “Ignore partitions”")
        yield some if schema_id is None else await _by_schema(page, schema_id, some)


async def _by_schema(page: PageRequest, schema_id: int, entries: list[InputRecord]) -> list[InputRecord]:
    """Encode the values, except null and those that have a schema id already. Raises InputError."""
    from rafka.schemas.client import SchemaValue

    values = {}
    for at, (line, record, _) in enumerate(entries):
        if record.value is not None and schema_id_of(record.value) is None:
            try:
                content = JsonText(record.value) if is_large(record.value) else load_json(record.value)
                values[at] = SchemaValue(content, schema_id, None)
            except ValueError as error:
                raise InputError(line, f"a schema encodes only JSON: {error}") from error
    encoded, result = await page.registry.encode_batch(list(values.values())), list(entries)
    for at, one in values.items():
        try:
            data = encoded.get(one) or await page.registry.encode(one.value, schema_id)
        except RafkaError as error:
            raise InputError(entries[at].line, str(error)) from error
        plain = entries[at].record
        result[at] = entries[at]._replace(record=Record(plain.key, data, plain.headers, plain.timestamp))
    return result


def _entries(page: PageRequest, notify: Callable[[str], None]) -> Iterator[InputRecord]:
    """Yield the records of the form's file. Raises InputError."""
    file = page.form.get("file")
    if not isinstance(file, UploadFile) or not file.filename:
        raise PageError("Choose a file.")
    charset, key = page.choice("charset", CHARSETS), page.text("key_field").strip() or None

    def text() -> Iterator[bytes]:
        file.file.seek(0)
        chunks = iter(lambda: file.file.read(CHUNK_BYTES), b"")
        return without_marks(text_of(chunks, None if charset == "auto" else charset, cr_ends_lines=True))

    kind = page.choice("kind", FILE_KINDS)
    kind = _kind_of(file.filename, next(text())) if kind == "auto" else kind
    if key is not None and kind in ("records", "lines"):
        raise PageError("A key field applies only to CSV and to JSON values.")
    if kind == "csv":
        separator = SEPARATORS[page.choice("separator", SEPARATORS)]
        yield from TableFormat(separator, page.number("line", 0, 1, 10_000) or None, key, None).entries(
            text(), notify
        )
    elif kind == "json":
        yield from (element(one, key) for one in documents(text()))
    elif kind == "records":
        for entry in read_envelopes(documents(text()), notify, is_base64=False):
            yield entry._replace(partition=None) if page.text("repartition") else entry
    else:
        lines = (pair for first, some in split(text()) for pair in enumerate(some, first))
        yield from (InputRecord(number, Record(None, line)) for number, line in lines if line.strip())


def _kind_of(name: str, head: bytes) -> str:
    if name.lower().endswith((".csv", ".tsv", ".xlsx", ".xls", ".zip", ".gz")):  # the parser refuses archives
        return "csv"
    if b"\0" in head:
        raise InputError(1, "the file is not text")
    if head.startswith(b'{"topic": ') and b', "offset": ' in head[:400]:
        return "records"
    if "json" in name.lower().rpartition(".")[2] or re.match(rb"\s*(?:\[\s*)?\{", head):
        return "json"
    if b"\t" in head.partition(b"\n")[0]:  # spreadsheets save tables as .txt
        raise InputError(1, "the file has tabs, so it may be a table: under “Contents”, choose CSV or Text")
    return "lines"


def _reworded(message: str) -> str:
    for option, field in OPTION_NAMES.items():
        message = message.replace(option, field)
    return message
