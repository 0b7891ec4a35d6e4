"""GTIDs (global transaction ids) and sets of them, in the forms of MySQL and of MariaDB.

Unlike a file name and an offset, a GTID means the same on every replica, so a position survives a failover.
"""

import struct
from bisect import bisect_left
from typing import NamedTuple
from uuid import UUID

TAGGED_FORMAT = 1 | 1 << 56
"""The marker of the encoding with tags: the version 1 in both the first and the last byte of the count field."""


class Gtid(NamedTuple):
    """The global id of one transaction."""

    origin: str
    """In MySQL "uuid" or "uuid:tag"; in MariaDB "domain-server"."""
    number: int

    def __str__(self) -> str:
        # A MariaDB origin has exactly one dash, and a MySQL origin has the four of its UUID.
        return f"{self.origin}{'-' if self.origin.count('-') == 1 else ':'}{self.number}"


class MysqlGtids:
    """A GTID set of MySQL. For each origin it has sorted, disjoint ranges of numbers, inclusive at both ends."""

    def __init__(self, text: str) -> None:
        self.ranges: dict[str, list[tuple[int, int]]] = {}
        for entry in filter(None, "".join(text.split()).split(",")):
            uuid, *parts = entry.split(":")
            origin = uuid
            for part in parts:
                if part[0].isdigit():
                    first, _, last = part.partition("-")
                    self.ranges.setdefault(origin, []).append((int(first), int(last or first)))
                else:
                    origin = f"{uuid}:{part}"

    def __str__(self) -> str:
        return ",".join(
            origin + "".join(f":{first}-{last}" for first, last in ranges)
            for origin, ranges in sorted(self.ranges.items())
        )

    def add(self, gtid: Gtid) -> None:
        """Add a transaction, and merge the ranges that it touches or connects."""
        ranges = self.ranges.setdefault(gtid.origin, [])
        first = last = gtid.number
        start = stop = bisect_left(ranges, first - 1, key=lambda interval: interval[1])
        while stop < len(ranges) and ranges[stop][0] <= gtid.number + 1:
            first = min(first, ranges[stop][0])
            last = max(last, ranges[stop][1])
            stop += 1
        ranges[start:stop] = [(first, last)]

    def covers(self, other: "GtidSet") -> bool:
        return isinstance(other, MysqlGtids) and all(
            any(low <= first and last <= high for low, high in self.ranges.get(origin, ()))
            for origin, ranges in other.ranges.items()
            for first, last in ranges
        )

    def packed(self) -> bytes:
        """Encode the set for COM_BINLOG_DUMP_GTID. The tagged format is used only if needed: older servers lack it."""
        count = len(self.ranges)
        has_tags = any(":" in origin for origin in self.ranges)
        data = struct.pack("<Q", count << 8 | TAGGED_FORMAT if has_tags else count)
        for origin, ranges in sorted(self.ranges.items()):
            uuid, _, tag = origin.partition(":")
            data += UUID(uuid).bytes
            if has_tags:
                data += bytes([len(tag) << 1]) + tag.encode()
            data += struct.pack("<Q", len(ranges))
            data += b"".join(struct.pack("<QQ", first, last + 1) for first, last in ranges)
        return data


class MariadbGtids:
    """A GTID position of MariaDB: the last transaction of each domain, which implies all earlier ones."""

    def __init__(self, text: str) -> None:
        self.last: dict[str, Gtid] = {}
        for entry in filter(None, text.split(",")):
            origin, _, number = entry.strip().rpartition("-")
            self.add(Gtid(origin, int(number)))

    def __str__(self) -> str:
        return ",".join(map(str, sorted(self.last.values())))

    def add(self, gtid: Gtid) -> None:
        self.last[gtid.origin.partition("-")[0]] = gtid

    def covers(self, other: "GtidSet") -> bool:
        return isinstance(other, MariadbGtids) and all(
            domain in self.last and self.last[domain].number >= last.number
            for domain, last in other.last.items()
        )


GtidSet = MysqlGtids | MariadbGtids


def gtid_set(text: str, *, is_mariadb: bool) -> GtidSet:
    """Read a set as its server prints it."""
    return MariadbGtids(text) if is_mariadb else MysqlGtids(text)
