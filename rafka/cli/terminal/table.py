"""The layout of a table on a terminal. A number is never cut, shortened or divided.

A table that is too wide gives way in steps, each taken only as far as needed:

1. Headings and sentences wrap at spaces, and ids lose their middle as long as they stay distinct.
2. Long names wrap at punctuation.
3. The remaining columns continue in another table below, which repeats the key columns.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from itertools import zip_longest

from rafka.cli.terminal.text import padded, shortened, styled, width_of, wrapped

GAP = "  "
TEXT_MIN = 16
"""Text is not squeezed into fewer cells."""
NUMBER = re.compile(r"-?[\d,]*(\.\d+)?( ?(%|[kMGT]?B|ms|s))?")
HEADING_BREAKS = re.compile(r"(?<=[ _])")
"""The positions at which a heading may wrap: after a space or an underscore."""
WORD_BREAKS = re.compile(r"(?<= )|(?<=,)(?!\d)")
"""The positions for step 1: after a space, or after a comma that is not inside a number."""
NAME_BREAKS = re.compile(r"(?<=[ /_])|(?<=[,.:-])(?!\d)|(?<=[^\W\d]{16})(?=[^\W\d])")
"""The positions for step 2: also after punctuation that no digit follows, and inside a run of over 16 letters."""


class Column:
    """A column of a table, and the widths to which it can shrink.

    `natural` is the width that needs no wrapping. `snug` is the smallest width after step 1 of the module's
    description, and `least` the smallest after step 2.
    """

    def __init__(self, heading: str, cells: Sequence[str], *, is_id: bool) -> None:
        self.heading = HEADING_BREAKS.split(heading)
        self.cells = cells
        self.is_id = is_id
        texts = set(cells)
        self.is_numeric = all(map(NUMBER.fullmatch, texts))
        widest = max(map(width_of, texts), default=0)
        self.natural = max(widest, width_of(heading))
        floor = max(min(widest, TEXT_MIN), _widest_piece([heading], HEADING_BREAKS))
        if is_id:
            self.snug = self.least = _distinct_width(texts, floor)
        else:
            self.snug = max(floor, _widest_piece(texts, WORD_BREAKS))
            self.least = max(floor, _widest_piece(texts, NAME_BREAKS))

    def lines(self, row: int, width: int) -> list[str]:
        """Return the lines of one cell."""
        text = self.cells[row]
        width = max(width, self.least)
        if self.is_id or width_of(text) <= width:
            return [shortened(text, width)]
        return wrapped((WORD_BREAKS if width >= self.snug else NAME_BREAKS).split(text), width)


def _widest_piece(texts: Collection[str], breaks: re.Pattern[str]) -> int:
    return max((width_of(piece.rstrip()) for text in texts for piece in breaks.split(text)), default=0)


def _distinct_width(ids: set[str], width: int) -> int:
    """Return a width, this one if possible, at which shortened ids can still be told apart."""
    while len({shortened(text, width) for text in ids}) < len(ids):
        width = min(width + width // 4 + 1, max(map(width_of, ids)))
    return width


def table_lines(
    headings: Sequence[str], rows: Sequence[Sequence[str]], width: int, keys: int, ids: Collection[str]
) -> Iterator[str]:
    """Yield the lines of a table.

    The first `keys` columns identify a row. The cells of the columns in `ids` may be shortened.
    """
    columns = [Column(name, [row[n] for row in rows], is_id=name in ids) for n, name in enumerate(headings)]
    parts = [columns[: keys + 1]]
    for column in columns[keys + 1 :]:
        if _total([member.least for member in (*parts[-1], column)]) > width:
            parts.append(columns[:keys])
        parts[-1].append(column)
    for part in parts:
        if part is not parts[0]:
            yield ""
        yield from _part_lines(part, width)


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + len(GAP) * (len(widths) - 1)


def _widths(columns: Sequence[Column], width: int) -> list[int]:
    """Narrow the columns, the widest first, until they fit or none can give way."""
    widths = [min(column.natural, width) for column in columns]
    for floors in ([column.snug for column in columns], [column.least for column in columns]):
        while _total(widths) > width and (loose := [n for n, low in enumerate(floors) if widths[n] > low]):
            widths[max(loose, key=widths.__getitem__)] -= 1
    return widths


def _part_lines(columns: Sequence[Column], width: int) -> Iterator[str]:
    widths = _widths(columns, width)
    sized = list(zip(columns, widths, strict=True))

    def joined(cells: Sequence[Sequence[str]]) -> Iterator[str]:
        for texts in zip_longest(*cells, fillvalue=""):
            pairs = zip(texts, sized, strict=True)
            yield GAP.join(
                padded(text, size, right=column.is_numeric) for text, (column, size) in pairs
            ).rstrip()

    yield from map(styled, joined([wrapped(column.heading, size) for column, size in sized]))
    yield "─" * min(_total(widths), width)
    for row in range(len(columns[0].cells)):
        yield from joined([column.lines(row, size) for column, size in sized])
