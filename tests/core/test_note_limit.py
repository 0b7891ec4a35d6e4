"""The limits on log lines that clients can cause."""

from collections import Counter

from rafka.core.machine import Outbox
from rafka.core.note_limit import (
    FIELD_LENGTH_MAX,
    KIND_LINES_MAX,
    PERIOD_NS,
    SOURCE_LINES_MAX,
    SUPPRESSED,
    LimitedNote,
)
from rafka.core.types import MonoNs, Now, WallMs

START = Now(MonoNs(5), WallMs(0))


def log(out, name, source, now=START):
    out.note_limited(LimitedNote(name, source, {"source": source}), now)


def test_a_noisy_source_hides_neither_other_sources_nor_other_kinds():
    out = Outbox()
    for _ in range(1000):
        log(out, "topic created", "noisy")
    log(out, "topic created", "quiet")
    log(out, "topic deleted", "noisy")
    assert Counter((note.name, note.fields["source"]) for note in out.drain()) == {
        ("topic created", "noisy"): SOURCE_LINES_MAX,
        ("topic created", "quiet"): 1,
        ("topic deleted", "noisy"): 1,
    }


def test_suppressed_lines_are_counted_at_the_end_of_the_period_without_a_further_line():
    out = Outbox()
    for number in range(KIND_LINES_MAX + 7):
        log(out, "topic created", f"client-{number}")
    log(out, "topic deleted", "client-0")
    assert len(out.drain()) == KIND_LINES_MAX + 1
    later = START.at(MonoNs(START.mono + PERIOD_NS))
    (alarm,) = out.alarms.pop_due(later.mono)
    alarm(later)
    log(out, "topic created", "client-0", later)
    assert [(note.name, note.fields) for note in out.drain()] == [
        (SUPPRESSED, {"kind": "topic created", "count": 7}),
        ("topic created", {"source": "client-0"}),
    ]
    assert out.alarms.next() is None


def test_a_long_text_keeps_its_ends():
    out = Outbox()
    log(out, "member removed", f"start{'x' * 30_000}end")
    (note,) = out.drain()
    text = note.fields["source"]
    assert (len(text) <= FIELD_LENGTH_MAX, text[:5], text[-3:]) == (True, "start", "end")
