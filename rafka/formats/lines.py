"""Lines as records: a value, or a key and a value."""

from base64 import b64decode
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from rafka.core.record.builder import Record
from rafka.formats.stream import CHUNK_BYTES, InputError, InputRecord, excerpt


class LineFormat(NamedTuple):
    """How a line becomes a record. separator: between key and value; null: the value that stands for null."""

    separator: bytes | None
    null: bytes | None
    is_base64: bool
    keeps_blank: bool
    is_numbered: bool = False
    """Whether each record needs its line, as for an error in its content."""

    def entries(self, blocks: Iterable[tuple[int, list[bytes]]]) -> Iterator[InputRecord | list[bytes]]:
        """Yield the records of numbered lines; short lines that need no parsing as lists of values.

        Raises InputError.
        """
        is_plain = self.separator is None and self.null is None and not (self.is_base64 or self.is_numbered)
        for first, lines in blocks:
            if is_plain and len(lines[0]) <= CHUNK_BYTES:  # only the first line can span chunks
                yield lines if self.keeps_blank else list(filter(bytes.strip, lines))
                continue
            for number, line in enumerate(lines, first):
                if line.strip() or self._is_record(line):
                    yield self.entry(number, line)

    def _is_record(self, blank: bytes) -> bool:
        if self.separator is not None:
            return self.separator in blank and (self.keeps_blank or self.null is not None)
        return self.keeps_blank or blank == self.null

    def entry(self, number: int, line: bytes) -> InputRecord:
        """Return the record of one line. Raises InputError."""
        key, value = None, line
        if self.separator is not None:
            key, found, value = line.partition(self.separator)
            if not found:
                wanted, shown = (excerpt(part.decode(errors="replace")) for part in (self.separator, line))
                raise InputError(number, f"no key separator {wanted} in {shown}")
        is_null = value == self.null
        if self.is_base64:
            try:
                key = None if key is None else b64decode(key, validate=True)
                value = b"" if is_null else b64decode(value, validate=True)
            except ValueError as error:
                raise InputError(number, f"{excerpt(line.decode(errors='replace'))} is not base64") from error
        return InputRecord(number, Record(key, None if is_null else value))
