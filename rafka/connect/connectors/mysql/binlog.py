"""Reads the binary log of MySQL or MariaDB as a replica does, and returns verified, decompressed events.

PyMySQL provides the connection, the login and TLS. It has no API for the binary log, so this module uses its
private parts. `decoding.py` interprets the events.
"""

import re
import socket
import struct
import time
import zlib
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import islice
from typing import Any, NamedTuple, cast
from uuid import UUID

import zstandard
from pymysql.constants import COMMAND
from pymysql.err import raise_mysql_exception

from rafka.connect.connectors.mysql.connection import MysqlConnector
from rafka.connect.connectors.mysql.gtids import Gtid, GtidSet, MysqlGtids
from rafka.connect.errors import ConnectionBroken, UnexplainedError

# The type codes of events. A GTID is a global transaction id, and its event begins a transaction.
QUERY = 2
ROTATE = 4
FORMAT = 15
XID = 16
LOAD_QUERY = 18
TABLE_MAP = 19
INCIDENT = 26
GTID = 33
ANONYMOUS_GTID = 34
XA_PREPARE = 38
PARTIAL_UPDATE = 39
PAYLOAD = 40
TAGGED_GTID = 42
MARIADB_GTID = 162
COMPRESSED_QUERY = 165
GTIDS = (GTID, TAGGED_GTID, MARIADB_GTID)
HEARTBEATS = (27, 41)
WITHOUT_CHANGES = frozenset((3, ROTATE, 5, 9, 11, 13, 14, FORMAT, 17, 28, 29, 35, 36, 37, 160, 161, 163, 164))
"""The event types that can be ignored: file boundaries, the context of statements, and the servers' own notes."""
IGNORABLE, ARTIFICIAL = 0x80, 0x20
"""Flags of an event: a replica may skip it if its type is unknown; the server made it up, so it is in no file."""
NON_BLOCKING, WITH_ANNOTATIONS, THROUGH_GTID = 1, 2, 4
"""Flags of the dump commands: end at the log's end instead of waiting; send MariaDB's notes on statements too, so that
the events' sizes add up to their offsets; start from a set of GTIDs.
"""
UNAVAILABLE = 1236
"""The server's error for a log that it cannot send."""
HEADER = struct.Struct("<IBIIIH")
"""An event's header: time, type, server id, size, the offset at which the event ends, and flags."""
BODY_START = 1 + HEADER.size
CRC_RESIDUE = 0x2144DF1C
"""The CRC-32 of any bytes that end with their own."""
PIECE_HEADER = struct.Struct("<I")
PACKET_BYTES_MAX = 0xFFFFFF
READ_BYTES = 1 << 18
FIRST_OFFSET = 4
HEARTBEAT_S = 5
SILENCE_S = 120
PREPARE = f"""
SET @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', net_write_timeout = 3600,
    @master_heartbeat_period = {HEARTBEAT_S * 10**9}, @source_heartbeat_period = {HEARTBEAT_S * 10**9},
    @mariadb_slave_capability = 4
"""
"""The session settings of a replica.

A replica that names any checksum gets events as they are stored. 'NONE' applies only to the event before the first
FORMAT event, which says whether the following ones have checksums.
"""


class BinlogEvent(NamedTuple):
    """One event of the binary log: the fields of its header, and its body without the checksum."""

    kind: int
    time_s: int
    server_id: int
    offset: int
    """Where the event begins in its file. Events of a compressed transaction have the offset of that transaction."""
    flags: int
    body: bytes

    @property
    def fingerprint(self) -> int:
        """A checksum that tells this event from whatever another log has at the same offset.

        The body of a FORMAT event is left out, because the server modifies it.
        """
        return zlib.crc32(b"" if self.kind == FORMAT else self.body, self.time_s)


def packed_integer(data: bytes, at: int) -> tuple[int, int]:
    """Read a length-encoded integer of the client protocol at offset `at`. Return it and the offset after it."""
    first = data[at]
    if first < 251:
        return first, at + 1
    end = at + {252: 3, 253: 4, 254: 9}[first]
    return int.from_bytes(data[at + 1 : end], "little"), end


def inflated(data: bytes) -> bytes:
    """Return the part of an event that MariaDB has compressed."""
    # The low three bits of the first byte give the size of the length field that precedes the zlib data.
    return zlib.decompress(data[1 + (data[0] & 7) :])


def _serialized_integers(data: bytes) -> Iterator[tuple[int, int]]:
    """Yield the variable-length integers of MySQL's newer events, each with the offset after it.

    The number of trailing one bits in an integer's first byte is the number of bytes that follow.
    """
    position = 0
    while True:
        size = 1
        while (data[position] >> (size - 1)) & 1:
            size += 1
        number = int.from_bytes(data[position : position + size], "little") >> min(size, 8)
        position += size
        yield number, position


@lru_cache(64)
def _uuid_text(data: bytes) -> str:
    return str(UUID(bytes=data))


def gtid_of(event: BinlogEvent) -> Gtid:
    """Return the id of the transaction that an event begins."""
    body = event.body
    if event.kind == MARIADB_GTID:
        number, domain = struct.unpack_from("<QI", body)
        return Gtid(f"{domain}-{event.server_id}", number)
    if event.kind == GTID:
        return Gtid(_uuid_text(body[1:17]), int.from_bytes(body[17:25], "little"))
    # A tagged GTID is a series of integers: three of a header, and then each field after its field number. So 6 to
    # 21 are the bytes of the UUID, 23 is the transaction number shifted by a sign bit, and 25 is the length of the
    # tag, whose text follows.
    numbers, ends = zip(*islice(_serialized_integers(body), 26), strict=True)
    server_uuid = UUID(bytes=bytes(numbers[6:22]))
    transaction_number = numbers[23] >> 1
    tag_length = numbers[25]
    tag_start = ends[25]
    tag = body[tag_start : tag_start + tag_length].decode()
    return Gtid(f"{server_uuid}:{tag}", transaction_number)


def server_version_of(event: BinlogEvent) -> tuple[int, ...]:
    """Return the version of the server that wrote a log file, from the FORMAT event that begins the file."""
    # After the 2-byte version of the log's format comes a text of 50 bytes, such as "8.0.21-log".
    return tuple(map(int, re.findall(rb"\d+", event.body[2:52])[:3]))


def statement_of(event: BinlogEvent) -> tuple[str, str]:
    """Return the default database and the text of a statement."""
    body = event.body
    fixed_bytes = 26 if event.kind == LOAD_QUERY else 13
    status_bytes = int.from_bytes(body[11:13], "little")
    database_start = fixed_bytes + status_bytes
    database_end = database_start + body[8]  # byte 8 is the length of the database's name
    text = body[database_end + 1 :]  # a zero byte ends the name
    text = inflated(text) if event.kind == COMPRESSED_QUERY else text
    database = body[database_start:database_end].decode()
    try:
        return database, text.decode()
    except UnicodeDecodeError:
        return database, text.decode("latin-1")


def _unpacked(payload: BinlogEvent) -> Iterator[BinlogEvent]:
    """Yield the events of a transaction that MySQL has compressed, without holding them all."""
    body = payload.body
    position = 0
    # Skip the header's fields. Each is a type, a size and a value, and the type 0 ends them.
    while body[position]:
        size, position = packed_integer(body, position + 1)
        position += size
    with zstandard.ZstdDecompressor().stream_reader(body[position + 1 :], read_across_frames=True) as reader:
        while header := reader.read(HEADER.size):
            time_s, kind, server_id, size, _, flags = HEADER.unpack(header)
            yield BinlogEvent(kind, time_s, server_id, payload.offset, flags, reader.read(size - HEADER.size))


class BinlogStream:
    """A replication connection that reads the binary log.

    `file` and `offset` say how far it has read, and `has_begun` whether it has reached a transaction.
    """

    def __init__(self, access: MysqlConnector) -> None:
        self._connection = connection = cast("Any", access.connect())
        self._socket: socket.socket = connection._sock  # noqa: SLF001
        self._buffer = b""
        self._position = 0
        """Where the unread part of `_buffer` begins."""
        self._received: list[bytes] = []
        """What has arrived after `_buffer`. It is joined only when it completes a piece, which may be large."""
        self._received_bytes = 0
        self._pieces: list[bytes] = []
        self._unpacking: Iterator[BinlogEvent] | None = None
        """The rest of a compressed transaction."""
        self._has_checksums = False
        self._silent_s = 0.0
        self.file = ""
        self.offset = 0
        self.has_begun = False

    def start_after(self, done: GtidSet, server_id: int) -> None:
        """Ask the server for all transactions that are not in `done`, including future ones."""
        if isinstance(done, MysqlGtids):
            packed = done.packed()
            head = struct.pack("<HIIQI", THROUGH_GTID, server_id, 0, FIRST_OFFSET, len(packed))
            self._send(COMMAND.COM_BINLOG_DUMP_GTID, head + packed)
        else:
            self._connection.query(f"SET @slave_connect_state = '{done}', @slave_gtid_strict_mode = 1")
            self._send(
                COMMAND.COM_BINLOG_DUMP, struct.pack("<IHI", FIRST_OFFSET, WITH_ANNOTATIONS, server_id)
            )

    def event_at(self, file: str, offset: int) -> BinlogEvent | None:
        """Return the event that begins at an offset of a log file, or None if the log ends there.

        If the offset is in the middle of an event, this raises the server's error or UnexplainedError.
        """
        self._send(COMMAND.COM_BINLOG_DUMP, struct.pack("<IHI", offset, NON_BLOCKING, 0) + file.encode())
        with suppress(EOFError):
            while True:
                event = self.read(HEARTBEAT_S)
                # The server begins every dump with a ROTATE event, and with the FORMAT event from the file's start.
                if event is None or event.kind == ROTATE:
                    continue
                if event.kind != FORMAT or offset == FIRST_OFFSET:
                    return event
        return None

    def _send(self, command: int, arguments: bytes) -> None:
        self._connection.query(PREPARE)
        self._connection._execute_command(command, arguments)  # noqa: SLF001

    def read(self, timeout_s: float) -> BinlogEvent | None:
        """Return the next event; None if none came in time. Raises EOFError if the server has ended the log."""
        if self._unpacking is not None:
            if event := next(self._unpacking, None):
                return event
            self._unpacking = None
        packet = self._packet(timeout_s)
        if packet is None:
            return None
        # A packet's first byte is 0xFF for an error, 0xFE for the end of the log, and otherwise precedes an event.
        if packet[0] == 0xFF:
            raise_mysql_exception(packet)
        if packet[0] == 0xFE:
            raise EOFError
        return self._parse_event(packet)

    def _parse_event(self, packet: bytes) -> BinlogEvent | None:
        """Verify a packet's event, and advance `file` and `offset`. Return None for a heartbeat."""
        time_s, kind, server_id, size, end, flags = HEADER.unpack_from(packet, 1)
        if kind in HEARTBEATS:
            return None
        body_end = len(packet)
        if kind == FORMAT:
            # The byte before the 4-byte checksum names the algorithm, and 1 is CRC32.
            self._has_checksums = packet[-5] == 1
        elif self._has_checksums:
            body_end -= 4
            if zlib.crc32(packet[1:]) != CRC_RESIDUE:
                raise UnexplainedError(f"the event before offset {end} of {self.file} has a wrong checksum")
        if (
            not end and kind != FORMAT
        ):  # since 11.4, MariaDB writes no end into the events within a transaction
            end = self.offset + size
        body = packet[BODY_START:body_end]
        if kind == ROTATE:
            self.file = body[8:].decode()
            self.offset = FIRST_OFFSET
        elif end and not flags & ARTIFICIAL:
            self.offset = end
        event = tuple.__new__(
            BinlogEvent, (kind, time_s, server_id, end - size, flags, body)
        )  # a third of the cost
        self.has_begun |= kind in GTIDS
        if kind == PAYLOAD:
            self._unpacking = _unpacked(event)
            return next(self._unpacking)
        return event

    def _packet(self, timeout_s: float) -> bytes | None:
        """Return the next packet's payload; None if it has not arrived in time.

        Each piece of a packet has a 4-byte header, of which 3 bytes are the length. A piece of the maximum length
        is followed by another.
        """
        while True:
            buffer = self._buffer
            end = start = self._position + 4
            if start <= len(buffer):
                end += PIECE_HEADER.unpack_from(buffer, start - 4)[0] & PACKET_BYTES_MAX
            if end <= len(buffer):
                self._position = end
                if not self._pieces and end - start < PACKET_BYTES_MAX:
                    return buffer[start:end]
                self._pieces.append(buffer[start:end])
                if end - start < PACKET_BYTES_MAX:
                    packet, self._pieces = b"".join(self._pieces), []
                    return packet
            elif end <= len(buffer) + self._received_bytes:
                self._buffer = b"".join([buffer[self._position :], *self._received])
                self._position, self._received, self._received_bytes = 0, [], 0
            elif not self._receive(timeout_s):
                return None

    def _receive(self, timeout_s: float) -> bool:
        self._socket.settimeout(max(timeout_s, 0.001))
        began = time.monotonic()
        try:
            data = self._socket.recv(READ_BYTES)
        except TimeoutError:
            self._silent_s += time.monotonic() - began
            if self._silent_s > SILENCE_S:
                raise ConnectionBroken(f"the server has sent nothing for {SILENCE_S} s") from None
            return False
        except OSError as error:
            raise ConnectionBroken(f"the connection for the binary log broke: {error}") from error
        if not data:
            raise ConnectionBroken("the server has closed the connection for the binary log")
        self._received.append(data)
        self._received_bytes += len(data)
        self._silent_s = 0.0
        return True

    def close(self) -> None:
        hang_up(self._connection)


def hang_up(connection: Any) -> None:
    """Close a connection without reading the rest of what the server is sending."""
    if result := connection._result:  # noqa: SLF001
        result.unbuffered_active = False
    connection._force_close()  # noqa: SLF001
