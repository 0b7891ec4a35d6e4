"""The timeline of a run as one HTML page that needs nothing else: no network, no library, no server.

The page draws on a canvas only the visible part, so that a run of a hundred thousand events can be viewed as
a whole and panned. It opens at the violation.

DATA is one JSON object. `strings` holds every text once; elsewhere words are indices into it:
    lanes    names          spans   [lane, from ns, to ns, kind, words]
    marks    [lane, ns, kind, words]
    arrows   [lane, ns, lane, ns, kind, words]
    series   {name, named, levels: [[ns, log start, high watermark, log end]], points: [[ns, offset]]}; -1: down;
             named: whether the violation names the partition
    curve    [[ns, probability]] or null, see runs/failure_curve.py
"""

import json
import re
from collections.abc import Sequence
from html import escape
from pathlib import Path

from rafka.sim.report.invariants import headline
from rafka.sim.report.run_log import RunLog
from rafka.sim.shrink import signature

TEMPLATE = Path(__file__).with_name("timeline.html")
SERIES_MAX = 16
ORDER = ("faults", "disk: writes", "disk: syncs", "disk: names", "disk: reads", "broker")
"""The lanes above those of the clients, from the top; those of several hosts follow."""


def page(recording: RunLog, *, curve: Sequence[tuple[int, float]] | None = None) -> str:
    """Return the page."""
    data = data_of(recording, curve=curve)
    # "<" must not end the script element; the rest of JSON may stand in HTML as it is.
    text = json.dumps(data, separators=(",", ":"), ensure_ascii=False).replace("<", "\\u003c")
    html = TEMPLATE.read_text("utf-8")
    return html.replace("TITLE", escape(str(data["title"])), 1).replace("DATA", text, 1)


def data_of(recording: RunLog, *, curve: Sequence[tuple[int, float]] | None = None) -> dict[str, object]:
    """Return the data that the page draws."""
    outcome = recording.outcome
    strings: dict[str, int] = {}

    def say(text: str) -> int:
        return strings.setdefault(text, len(strings))

    fixed, clients = recording.lanes[: recording.fixed], recording.lanes[recording.fixed :]
    lanes = [*sorted(fixed, key=_place), *sorted(clients)]
    row_of = [lanes.index(name) for name in recording.lanes]
    spans = [
        [row_of[lane], from_ns, to_ns, say(kind), say(text)]
        for lane, from_ns, to_ns, kind, text in recording.spans
    ]
    marks = [[row_of[lane], time_ns, say(kind), say(text)] for lane, time_ns, kind, text in recording.marks]
    arrows = [
        [row_of[sender], sent_ns, row_of[receiver], arrived_ns, say(kind), say(text)]
        for sender, sent_ns, receiver, arrived_ns, kind, text in recording.arrows
    ]
    named = {name for name in recording.series if _is_named(name, outcome.violation)}
    busiest = sorted(recording.series, key=lambda name: (name not in named, -len(recording.series[name])))
    series = [
        {
            "name": name,
            "named": name in named,
            "levels": recording.series[name],
            "points": [
                [time_ns, offset]
                for time_ns, offset, _ in recording.points.get(name.partition(" on ")[0], [])
            ],
        }
        for name in sorted(
            busiest[:SERIES_MAX], key=lambda name: (name not in named, name.startswith("__"), name)
        )
    ]
    return {
        "title": f"rafka sim, seed {outcome.seed}",
        "headline": headline(outcome.violation),
        "verdict": outcome.violation or "every promise was kept",
        "signature": signature(outcome.violation),
        "facts": [
            ["profile", outcome.profile],
            ["virtual time", f"{outcome.virtual_ns / 1e9:.3f} s"],
            ["events", f"{outcome.events:,}"],
            ["broker starts", str(outcome.lives)],
            ["faults", str(len(outcome.decisions))],
            ["hash", outcome.trace_hash[:16]],
        ],
        "ends": max(outcome.virtual_ns, 1),
        "violation": outcome.virtual_ns if outcome.violation else None,
        "lanes": lanes,
        "spans": spans,
        "marks": marks,
        "arrows": arrows,
        "series": series,
        "curve": None if curve is None else [list(point) for point in curve],
        "strings": list(strings),
    }


def _is_named(series: str, violation: str) -> bool:
    """Return whether a violation names the partition of a series."""
    return re.search(rf"(?<![\w-]){re.escape(series.partition(' on ')[0])}(?![\w-])", violation) is not None


def _place(lane: str) -> int:
    """Return the sort key of a lane. The lanes of a cluster's hosts keep their order."""
    return ORDER.index(lane) if lane in ORDER else len(ORDER)
