"""Draws the applications' results as a bar chart in SVG, with a line for each load and a column for each figure."""

from collections.abc import Iterator
from html import escape

from bench.side_by_side.report import number
from bench.side_by_side.results import (
    Results,
    Sample,
    Server,
    falls_behind,
    figures,
    server_names,
    with_default_durability,
)
from bench.side_by_side.rows import Row

HEADINGS = "Median latency, ms", "99th percentile, ms", "Broker's CPU time, µs a record"
COLORS = "#7f7f7f", "#0072b2", "#e69f00", "#009e73", "#cc79a7"
"""Readers who are color-blind can tell these apart."""
MARGIN = 16
LINE_HEIGHT = 16
COLUMN_WIDTH = 280
LONGEST_BAR = 160
LEGEND_ITEM_WIDTH = 160
WIDTH = 2 * MARGIN + len(HEADINGS) * COLUMN_WIDTH
DOCUMENT = """\
<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}"
     role="img" font-family="sans-serif" font-size="12">
<title>Latency and CPU time of each broker under application loads</title>
<rect width="100%" height="100%" fill="white"/>
{elements}
</svg>
"""
"""The white background keeps the text readable on a dark page."""


def draw(results: Results, caption: list[str]) -> str:
    """Return the chart, with the caption's lines below it."""
    results = with_default_durability(results)
    colors = {name: COLORS[index % len(COLORS)] for index, name in enumerate(server_names(results))}
    elements = list(_legend(colors, MARGIN))
    y = MARGIN + 2 * LINE_HEIGHT
    elements += [_text(_left_of(column), y, heading, is_bold=True) for column, heading in enumerate(HEADINGS)]
    y += 2 * LINE_HEIGHT
    for row, by_server in results.items():
        elements.append(_text(MARGIN, y, row.title, is_bold=True))
        for column in range(len(HEADINGS)):
            elements += _bars(row, by_server, column, y + LINE_HEIGHT, colors)
        y += (len(by_server) + 2) * LINE_HEIGHT
    for sentence in ["Shorter is better. Each group of bars has its own scale, which starts at 0.", *caption]:
        elements.append(_text(MARGIN, y, sentence))
        y += LINE_HEIGHT
    return DOCUMENT.format(width=WIDTH, height=y + MARGIN, elements="\n".join(elements))


def _legend(colors: dict[str, str], y: int) -> Iterator[str]:
    for index, (name, color) in enumerate(colors.items()):
        x = MARGIN + index * LEGEND_ITEM_WIDTH
        yield _bar(x, y, 12, color)
        yield _text(x + 18, y, name)


def _bars(
    row: Row, by_server: dict[Server, list[Sample]], column: int, top: int, colors: dict[str, str]
) -> Iterator[str]:
    """Draw one figure of one load, for all servers. The loads differ too much to share a scale."""
    values = {server: figures(samples)[column] for server, samples in by_server.items() if samples}
    x = _left_of(column)
    for index, (server, samples) in enumerate(by_server.items()):
        y = top + index * LINE_HEIGHT
        if not values.get(server):
            yield _text(x, y, f"{server.name}: {'unknown' if samples else 'failed'}")
            continue
        length = LONGEST_BAR * values[server] / max(values.values())
        remark = ", falls behind" if falls_behind(row, samples) else ""
        yield _bar(x, y, length, colors[server.name])
        yield _text(x + length + 4, y, number(values[server]) + remark)


def _left_of(column: int) -> int:
    return MARGIN + column * COLUMN_WIDTH


def _bar(x: float, top: int, length: float, color: str) -> str:
    return f'<rect x="{x}" y="{top + 2}" width="{length:.1f}" height="12" fill="{color}"/>'


def _text(x: float, top: int, content: str, *, is_bold: bool = False) -> str:
    weight = ' font-weight="bold"' if is_bold else ""
    return f'<text x="{x:.1f}" y="{top + 12}"{weight}>{escape(content)}</text>'
