"""The source and the sink `redis`, for Redis streams on a single server or a primary. Both are exactly once.

A stored position has two parts: an "identity", by which a recreated stream is noticed, and the progress.
`resumed` returns the progress, or reports a recreated stream and returns None. A "gap" is such a report to the user.
"""

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import lru_cache
from hashlib import sha256
from typing import Any, Literal, TypeAlias
from uuid import uuid4

import attrs
import redis
from redis.backoff import NoBackoff
from redis.exceptions import (
    AuthenticationError,
    BusyLoadingError,
    NoPermissionError,
    OutOfMemoryError,
    ReadOnlyError,
    RedisError,
    ResponseError,
    WatchError,
)
from redis.retry import Retry

from rafka.client.offsets import TopicPartition
from rafka.connect import (
    ConnectionBroken,
    ConnectRecord,
    FatalError,
    RejectedRecord,
    RetriableError,
    SettingError,
    SinkBatch,
    SinkConnector,
    SinkOffset,
    SourceBatch,
    SourceConnector,
    SourcePositions,
    UnexplainedError,
    fields_of,
    position_in,
    resumed,
    to_bytes,
)
from rafka.connect.connectors.endpoints import network_failure
from rafka.connect.connectors.messaging.messages import (
    PLACEHOLDER,
    TIMEOUT_S,
    AddressRule,
    MessagingServer,
    fitting,
)
from rafka.connect.connectors.tombstones import Tombstones, refuse_tombstone
from rafka.connect.positions import split_position
from rafka.connect.settings import check_range

STREAM_RULE = AddressRule(r"^$|^rafka:offsets:", "", 1024)
HISTORY_ENDING = ":history"
"""Added to an offset's key, this and TAG_ENDING name the keys that identify the offset's topic (see SinkOffset)."""
TAG_ENDING = ":topic"
PERMANENT_ERRORS = re.compile(
    r"WRONGTYPE|unknown command|DB index|CROSSSLOT|not allowed in cluster mode|^\d+ \S+:\d+$"
)
"""The errors that waiting does not cure; the last is a cluster's redirection."""
TEMPORARY_ERRORS = re.compile(r"BUSY |MISCONF|MASTERDOWN|Link with MASTER|NOREPLICAS|NOGROUP|no such key")
"""The errors that waiting may cure."""
EntryFields: TypeAlias = dict[bytes, bytes | list[bytes]]
"""A field that an entry has several times has a list."""
FIRST_READ = 16
"""How many entries the first read asks for. Later reads are sized by the entries seen so far."""
INSPECT_S = 2.0
"""How often a stream without new entries is looked at."""


@attrs.frozen(kw_only=True)
class RedisServer(MessagingServer):
    """The settings that the source and the sink share."""

    database: int = 0
    field: str | None = None
    """The one field of an entry that holds the value. By default the fields are those of a JSON object."""
    key_field: str | None = None
    """The field that holds the key."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        check_range("database", self.database, 0, 1 << 30)

    def client(self) -> Any:
        """Return a client that repeats no command by itself."""
        tls: dict[str, Any] = {}
        if self.uses_tls:
            self.tls_context()  # only to raise FatalError for unusable files: the library loads them itself
            files = {
                "ssl_ca_certs": self.ca_file,
                "ssl_certfile": self.cert_file,
                "ssl_keyfile": self.key_file,
            }
            tls = {"ssl": True, "ssl_check_hostname": True} | {
                name: str(path) for name, path in files.items() if path
            }
        return redis.Redis(
            self.host,
            self.port or 6379,
            self.database,
            username=self.user,
            password=self.plain_password(),
            socket_timeout=TIMEOUT_S,
            socket_connect_timeout=TIMEOUT_S,
            retry=Retry(NoBackoff(), 0),
            protocol=2,
            **tls,
        )


@attrs.frozen(kw_only=True)
class RedisSourceSettings(RedisServer):
    """The settings of the source `redis`."""

    streams: tuple[str, ...]
    """The keys of the streams."""
    start: Literal["earliest", "latest"] = "earliest"
    """Where a new pipeline begins."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        if not self.streams or not all(self.streams):
            raise SettingError("streams", "name at least one")


@attrs.frozen(kw_only=True)
class RedisSinkSettings(RedisServer):
    """The settings of the sink `redis`."""

    stream: str = "{topic}"
    """The key of the stream. {topic} and {key} stand for a record's."""
    max_length: int | None = None
    """Trims a stream to about this many entries."""
    tombstones: Tombstones = "reject"
    """What happens to a tombstone, which a stream cannot express."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        STREAM_RULE.check("stream", self.stream)
        check_range("max_length", 1 if self.max_length is None else self.max_length, 1, 1 << 62)


@contextmanager
def _redis_errors() -> Iterator[None]:
    try:
        yield
    except RedisError as error:
        text = f"Redis: {error}"
        if isinstance(error, AuthenticationError | NoPermissionError) or PERMANENT_ERRORS.search(str(error)):
            raise FatalError(text) from error
        # Redis closes the connection at a value above proto-max-bulk-len. Within a WATCH, the library reports that as
        # a WatchError.
        if "Protocol error" in text or (isinstance(error, WatchError) and "ConnectionError" in text):
            raise ConnectionBroken(text) from error
        if isinstance(error, BusyLoadingError | OutOfMemoryError | WatchError) or TEMPORARY_ERRORS.search(
            text
        ):
            raise RetriableError(text) from error
        if isinstance(error, redis.ConnectionError | redis.TimeoutError):
            raise network_failure(text, is_timeout=isinstance(error, redis.TimeoutError)) from error
        # A read-only server is a replica, unless a failover is under way.
        hint = " Name the primary." if isinstance(error, ReadOnlyError) else ""
        raise UnexplainedError(text + hint) from error


def _check_types(client: Any, streams: Sequence[str]) -> None:
    with client.pipeline(transaction=False) as pipeline:
        for stream in streams:
            pipeline.type(stream)
        for stream, key_type in zip(streams, pipeline.execute(), strict=True):
            if key_type not in (b"stream", b"none"):
                raise FatalError(f"the key {stream} in Redis is a {key_type.decode()}: name another stream")


def _check_permissions(
    server: RedisServer, streams: Sequence[str], commands: Sequence[Sequence[str]]
) -> None:
    """Queue commands in a transaction that never runs: the server checks the rights, and that it takes writes."""
    with server.connecting(), _redis_errors(), closing(server.client()) as client:
        _check_types(client, streams)
        with closing(client.client()) as single:
            for command in (["MULTI"], *commands, ["DISCARD"]):
                single.connection.send_command(*command)
                single.connection.read_response()


@lru_cache(1024)
def _topic_of(stream: str) -> str:
    return re.sub(r"[^\w.-]", ".", stream, flags=re.ASCII)


def _order(entry_id: bytes | str) -> tuple[int, ...]:
    """Return an entry id as numbers that compare in the stream's order."""
    return tuple(map(int, (entry_id if isinstance(entry_id, str) else entry_id.decode()).split("-")))


def _preceding(entry_id: str) -> str:
    """Return the highest possible entry id below this one."""
    # An id is two 64-bit numbers. Subtract 1 from them as from one 128-bit number.
    milliseconds, sequence = _order(entry_id)
    return "{}-{}".format(*divmod(max(0, (milliseconds << 64) + sequence - 1), 1 << 64))


def _parse_read(answer: Any, **_: object) -> list[tuple[bytes, list[tuple[bytes, EntryFields]]]]:
    """Parse the answer to XREAD. The library would keep only the last value of a repeated field."""
    return [
        (stream, [(entry_id, _entry_fields(flat)) for entry_id, flat in entries])
        for stream, entries in answer or ()
    ]


def _entry_fields(flat: list[bytes]) -> EntryFields:
    fields: EntryFields = dict(zip(flat[::2], flat[1::2], strict=True))
    if 2 * len(fields) < len(flat):
        values: dict[bytes, list[bytes]] = {}
        for name, value in zip(flat[::2], flat[1::2], strict=True):
            values.setdefault(name, []).append(value)
        fields |= {name: several for name, several in values.items() if len(several) > 1}
    return fields


def _texts(content: bytes | list[bytes]) -> str | list[str]:
    return content.decode() if isinstance(content, bytes) else [value.decode() for value in content]


def _digest(fields: EntryFields) -> str:
    return sha256(repr(fields).encode()).hexdigest()[:16]


@attrs.define
class _StreamPlace:
    """The read position in one stream, with what is needed to notice that the stream was recreated."""

    mark: str
    """The name of an idle consumer that the source creates in its group. It vanishes if the stream is deleted."""
    last: str = "0-0"
    """The id of the last entry that was read."""
    digest: str = ""
    """A digest of that entry, which identifies the stream if the group has been removed."""
    passed: int | None = None
    """How many of all entries ever added to the stream were read or are gone; None while that is unknown."""

    def position(self) -> dict[str, Any]:
        return position_in([self.mark, self.digest], [self.last, self.passed])

    def advance(self, entries: list[tuple[bytes, EntryFields]], info: Mapping[str, Any]) -> int:
        """Move past these entries, and return how many others were removed before they could be read.

        `info` is the result of XINFO STREAM from after the read.
        """
        previous_id = _order(self.last)
        if entries:
            last_id, last_fields = entries[-1]
            self.last = last_id.decode()
            self.digest = _digest(last_fields)
        if info.get("entries-added") is None:  # before Redis 7
            return 0
        exact = self._exact_passed(previous_id, entries, info)
        expected = None if self.passed is None else self.passed + len(entries)
        self.passed = expected if exact is None else exact
        if expected is None or exact is None:
            return 0
        return max(0, exact - expected)

    def _exact_passed(
        self, previous_id: tuple[int, ...], entries: list[tuple[bytes, EntryFields]], info: Mapping[str, Any]
    ) -> int | None:
        """Return the true value of `passed` after a read, if the stream's counters show it.

        They do at the end of the stream, and once all entries up to the previous position have been trimmed.
        """
        added_count: int = info["entries-added"]
        length: int = info["length"]
        if not length or _order(info["last-generated-id"]) == _order(self.last):
            return added_count
        first_id = _order(info["first-entry"][0])
        if first_id <= previous_id:
            return None
        removed_count = added_count - length
        read_and_present_count = sum(_order(entry_id) >= first_id for entry_id, _ in entries)
        return removed_count + read_and_present_count


class RedisSource(SourceConnector):
    """Reads streams with XREAD. Each stream's position is the id of the last entry read.

    The consumer group rafka-PIPELINE shows Redis how far the source has committed. Entries are not read through
    that group, because a replaced worker that is still running would take some away from its successor.
    """

    settings: RedisSourceSettings
    _client: Any = None

    # `open` sets the other fields.
    _group: str
    _cursors: dict[str, _StreamPlace]
    _saved: dict[str, Any]
    """Each stream's last stored position, so that a batch carries only those that have changed."""
    _count: int
    """How many entries of each stream the next read asks for."""
    _inspected_at: float
    """When the streams without new entries were last checked for a deletion or a loss."""

    @classmethod
    def record_names(cls, settings: RedisSourceSettings) -> list[str]:
        return list(map(_topic_of, settings.streams))

    def check(self) -> None:
        group = f"rafka-{self.context.pipeline}"
        commands = []
        for name in self.settings.streams:
            commands += [
                ["XGROUP", "CREATE", name, group, "0", "MKSTREAM"],
                ["XGROUP", "CREATECONSUMER", name, group, "rafka"],
                ["XINFO", "STREAM", name],
                ["XREAD", "STREAMS", name, "0"],
                ["XREADGROUP", "GROUP", group, "rafka", "STREAMS", name, ">"],
            ]
        _check_permissions(self.settings, self.settings.streams, commands)

    def open(self, positions: SourcePositions) -> None:
        self._client = self.settings.client()
        self._group = f"rafka-{self.context.pipeline}"
        self._client.set_response_callback("XREAD", _parse_read)
        self._saved = dict(positions)
        self._count = FIRST_READ
        self._inspected_at = -INSPECT_S
        with self.settings.connecting(), _redis_errors():
            self._cursors = {name: self._resume(name, positions.get(name)) for name in self.settings.streams}
            if not self.context.is_dry_run:
                for name, cursor in self._cursors.items():
                    self._rewind(name, cursor)

    def _ask(self, *command: str) -> Any:
        """Return the answer to XINFO; None if there is no such stream or group."""
        try:
            return self._client.execute_command(f"XINFO {command[0]}", *command[1:])
        except ResponseError as error:
            if not re.search("NOGROUP|no such key", str(error)):
                raise
            return None

    def _has_mark(self, stream: str, mark: str) -> bool:
        return any(
            consumer["name"] == mark.encode()
            for consumer in self._ask("CONSUMERS", stream, self._group) or ()
        )

    def _resume(self, stream: str, stored: Any) -> _StreamPlace:
        """Return where to read a stream, given its stored position. Reports a gap if the stream was recreated."""
        info = self._ask("STREAM", stream) or {"last-generated-id": b"0-0", "entries-added": 0, "length": 0}
        identity, progress = split_position(stored)
        end = info["last-generated-id"].decode()
        fresh = _StreamPlace(f"mark-{uuid4().hex}")
        if stored is None:
            fresh.last = end if self.settings.start == "latest" else "0-0"
            fresh.advance([], info)
            return fresh
        if identity is None:
            # A position without an identity is only the id of the last entry.
            cursor = attrs.evolve(fresh, last=progress)
        else:
            cursor = _StreamPlace(mark=identity[0], digest=identity[1], last=progress[0], passed=progress[1])

        def is_same(_: object) -> bool:
            if identity is None:
                return _order(end) >= _order(cursor.last)
            if self._has_mark(stream, cursor.mark):
                return True
            # Somebody may have removed only the group, so compare the last entry that was read.
            answer = self._client.xread({stream: _preceding(cursor.last)}, 1)
            if not answer:
                return False
            _, entries = answer[0]
            _, fields = entries[0]
            return _digest(fields) == cursor.digest

        if resumed(cursor.position(), is_same, f"the stream {stream}", self.context.report_gap) is None:
            fresh.advance([], info)
            return fresh
        if _order(end) < _order(cursor.last):
            self.context.report_gap(
                f"the stream {stream} has gone back from {cursor.last} to {end}, and is read from there"
            )
            cursor.last = end
            cursor.passed = None
        return cursor

    def _rewind(self, stream: str, cursor: _StreamPlace) -> None:
        """Put the group at the committed position."""
        try:
            self._client.xgroup_create(stream, self._group, cursor.last, mkstream=True)
        except ResponseError as error:
            if "BUSYGROUP" not in str(error):
                raise
            self._client.xgroup_setid(stream, self._group, cursor.last)
        try:
            self._client.xgroup_createconsumer(stream, self._group, cursor.mark)
        except ResponseError as error:
            if "unknown subcommand" not in str(error).lower():
                raise
            # Before Redis 6.2, only a read creates a consumer. Reading its pending entries takes no new ones.
            self._client.xreadgroup(self._group, cursor.mark, {stream: "0"}, count=1)

    def poll(self, timeout_s: float) -> SourceBatch | None:
        batch = SourceBatch()
        size_bytes = 0
        with _redis_errors():
            lasts = {name: cursor.last for name, cursor in self._cursors.items()}
            entries_by_stream = dict(self._client.xread(lasts, self._count, max(1, int(timeout_s * 1000))))
            if is_due := time.monotonic() >= self._inspected_at + INSPECT_S:
                self._inspected_at = time.monotonic()
            for stream, cursor in self._cursors.items():
                entries = entries_by_stream.get(stream.encode(), [])
                if not entries and not is_due:
                    continue
                info = self._ask("STREAM", stream)
                if not self.context.is_dry_run and not self._has_mark(stream, cursor.mark):
                    raise RetriableError(f"the stream {stream}, or its group {self._group}, was deleted")
                if lost := cursor.advance(entries, info or {}):
                    self.context.report_gap(
                        f"the stream {stream} removed {lost:,} entries before they were read"
                    )
                position = cursor.position()
                if position != self._saved.get(stream):
                    self._saved[stream] = batch.positions[stream] = position
                for entry_id, fields in entries:
                    self._add(batch, stream, entry_id, fields)
                    size_bytes += sum(map(len, fields.values()))
                if entries:
                    batch.receipts.append((stream, len(entries), cursor.last))
        if entries_by_stream:
            self._count = fitting(size_bytes, max(map(len, entries_by_stream.values())))
        return batch if batch.positions else None

    def _add(self, batch: SourceBatch, stream: str, entry_id: bytes, fields: EntryFields) -> None:
        field = self.settings.field
        key_field = self.settings.key_field
        key = None if key_field is None else fields.get(key_field.encode())
        time_ms = min(int(entry_id.partition(b"-")[0]), time.time_ns() // 1_000_000)
        record_arguments = key, _topic_of(stream), (("redis.id", entry_id),), time_ms
        try:
            value = (
                {name.decode(): _texts(value) for name, value in fields.items()}
                if field is None
                else fields[field.encode()]
            )
        except UnicodeDecodeError:
            batch.reject(
                ConnectRecord(fields, *record_arguments),
                "its fields are not text in UTF-8: name the one with the value in field",
            )
        except KeyError:
            batch.reject(ConnectRecord(fields, *record_arguments), f"it has no field {field}")
        else:
            if isinstance(value, list) or isinstance(key, list):
                batch.reject(
                    ConnectRecord(fields, *record_arguments), "it has its field or key_field several times"
                )
            else:
                batch.records.append(ConnectRecord(value, *record_arguments))

    def acknowledge(self, batch: SourceBatch) -> None:
        """Move the group to the committed position. A receipt is a stream, a count of entries, and the last id."""
        with _redis_errors():
            for stream, count, last in batch.receipts:
                # Redis knows the lag of a group that reads, but not of one that is only set.
                answer = self._client.xreadgroup(self._group, "rafka", {stream: ">"}, count, noack=True)
                passed = [entry_id.decode() for _, entries in answer for entry_id, _ in entries]
                if passed[-1:] != [last]:
                    self._client.xgroup_setid(stream, self._group, last)

    def lag(self) -> Mapping[str, int]:
        with _redis_errors():
            groups = [group for name in self._cursors for group in self._client.xinfo_groups(name)]
        lags = [group.get("lag") for group in groups if group["name"] == self._group.encode()]
        return {} if None in lags else {"records": sum(lags)}

    def close(self) -> None:
        if self._client is not None:
            self._client.close()


class RedisSink(SinkConnector):
    """Appends records to streams. Entries and offsets are written in one MULTI, under a WATCH of the offsets."""

    settings: RedisSinkSettings
    format = "bytes"
    _client: Any = None

    def check(self) -> None:
        streams = [] if PLACEHOLDER.search(self.settings.stream) else [self.settings.stream]
        offset = self._offset_key(TopicPartition("topic", 0))
        commands = [
            ["MGET", offset],
            ["MSET", offset, "0"],
            *(["XADD", stream, "*", "a", "b"] for stream in streams),
        ]
        _check_permissions(self.settings, streams, commands)

    def open(self) -> None:
        self._client = self.settings.client()
        with self.settings.connecting(), _redis_errors():
            self._client.ping()

    def _offset_key(self, topic_partition: TopicPartition) -> str:
        return f"rafka:offsets:{self.context.pipeline}:{topic_partition.topic}:{topic_partition.partition}"

    def _offsets(self, client: Any, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, SinkOffset]:
        keys = [
            self._offset_key(topic_partition) + ending
            for topic_partition in partitions
            for ending in ("", TAG_ENDING, HISTORY_ENDING)
        ]
        values = client.mget(keys) if keys else []
        offsets = {}
        # Each partition has three keys, in the order above.
        for topic_partition, offset, tag, history in zip(
            partitions, values[::3], values[1::3], values[2::3], strict=True
        ):
            if offset is not None:
                history_numbers = map(int, (history or b"0 0").split())
                offsets[topic_partition] = SinkOffset(int(offset), int(tag or 0)).with_history(
                    *history_numbers
                )
        return offsets

    def stored_offsets(self, partitions: Sequence[TopicPartition]) -> Mapping[TopicPartition, SinkOffset]:
        with _redis_errors():
            return self._offsets(self._client, partitions)

    def check_destination(self) -> None:
        self.context.ledger.check_stored(self.stored_offsets)

    def write(self, batch: SinkBatch) -> None:
        entries = []
        for record in batch.records:
            try:
                if record.value is None:
                    refuse_tombstone(batch, record, self.settings.tombstones)
                else:
                    entries.append((STREAM_RULE.filled(self.settings.stream, record), self._fields(record)))
            except RejectedRecord as error:
                batch.reject(record, str(error))
        with _redis_errors(), self._client.pipeline() as transaction:
            # A MULTI would go on past a key of another type, and store the offsets.
            _check_types(self._client, list({stream for stream, _ in entries}))
            transaction.watch(*map(self._offset_key, batch.offsets))
            stored = self._offsets(transaction, list(batch.offsets))
            # The ledger computes the offset to store from the range that the batch covers.
            advanced = self.context.ledger.advanced
            moved = {
                topic_partition: advanced(topic_partition, covered, stored.get(topic_partition))
                for topic_partition, covered in batch.offsets.items()
            }
            transaction.multi()
            for stream, fields in entries:
                transaction.xadd(stream, fields, maxlen=self.settings.max_length)
            for topic_partition, offset in moved.items():
                self._store(transaction, topic_partition, offset)
            answers = transaction.execute(raise_on_error=False)
            for (stream, _), answer in zip(entries, answers, strict=False):
                if isinstance(answer, RedisError):
                    self._take_back(batch, stored)
                    raise FatalError(f"Redis refuses entries for the stream {stream}: {answer}")

    def _take_back(self, batch: SinkBatch, stored: Mapping[TopicPartition, SinkOffset]) -> None:
        """Restore the offsets, which a MULTI stores even if an entry before them fails."""
        with self._client.pipeline() as transaction:
            for topic_partition in batch.offsets:
                if topic_partition in stored:
                    self._store(transaction, topic_partition, stored[topic_partition])
                else:
                    key = self._offset_key(topic_partition)
                    transaction.delete(key, key + TAG_ENDING, key + HISTORY_ENDING)
            transaction.execute()

    def _store(self, transaction: Any, topic_partition: TopicPartition, offset: SinkOffset) -> None:
        key = self._offset_key(topic_partition)
        history = " ".join(map(str, offset.history))
        transaction.mset(
            {key: offset.next, key + TAG_ENDING: offset.topic_tag, key + HISTORY_ENDING: history}
        )

    def _fields(self, record: ConnectRecord) -> dict[bytes | None, bytes | None]:
        field = self.settings.field
        key_field = self.settings.key_field
        fields = dict(fields_of(record)) if field is None else {field: record.value}
        if key_field is not None and record.key is not None:
            fields[key_field] = record.key
        present = {to_bytes(name): to_bytes(value) for name, value in fields.items() if value is not None}
        if not present:
            raise RejectedRecord("it has no fields")
        return present

    def close(self) -> None:
        if self._client is not None:
            self._client.close()
