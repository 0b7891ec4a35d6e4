"""Runs the offline checkers on the history of a run. They must agree with the ledger on every seed.

The ledger sees the disk and excuses each loss individually, but a history has only the clients' observations. Its
header therefore lists the anomalies that the run permits: the symptoms of data loss in a run with losses or
corruption, and unread records if records are deleted or a violation ended the run early.
"""

from typing import Any

import attrs

from rafka.sim.check.judge import judge
from rafka.sim.check.reader import taken
from rafka.sim.fault_profiles import DAMAGING, LYING
from rafka.sim.knobs import SOON_MINUTES
from rafka.sim.outcome import Outcome

NAME = "history"
"""The prefix of violations that the history checkers find."""
CUT_SHORT = ("unseen",)
DELETING = ("lost-write", "unseen", "commit-ahead")
EXPIRING = ("commit-regress",)
LOSING = (
    *DELETING,
    "inconsistent-offsets",
    "duplicate",
    "realtime-order",
    "sequence-order",
    "nonmonotonic-send",
    "nonmonotonic-poll",
    "int-nonmonotonic-poll",
    "poll-skip",
    "int-poll-skip",
    "commit-regress",
    "unwritten-commit",
    "watermark-regress",
)


def header_of(outcome: Outcome) -> dict[str, Any]:
    """Return the header of a run's history, with the anomalies that the run permits."""
    knobs = outcome.knobs
    is_lossy = bool(knobs["flush_os"] or outcome.excused or outcome.levels.keys() & {*DAMAGING, *LYING})
    deletes = knobs["deletes_records"] or knobs["retention_ms"] != -1 or knobs["retention_bytes"] != -1
    is_cut_short = bool(outcome.violation) and not outcome.violation.startswith(f"{NAME}: ")
    allow: tuple[str, ...] = ()
    if is_lossy or deletes or is_cut_short:
        allow = LOSING if is_lossy else DELETING if deletes else CUT_SHORT
    if knobs["offsets_retention_minutes"] in range(SOON_MINUTES):
        allow = (*allow, *EXPIRING)
    return {"history": 1, "allow": list(allow), "dense": not (is_lossy or deletes)}


def history_violation(outcome: Outcome) -> str:
    """Return the violation in a run's history; "" if there is none. The run must have kept its history."""
    history = taken([header_of(outcome), *outcome.history])
    bad = [finding for finding in judge(history).found if not finding.allowed]
    return f"{NAME}: {bad[0].name}: {bad[0].cases[0].words}" if bad else ""


def judged(outcome: Outcome) -> Outcome:
    """Add the history's violation to an outcome that has no other."""
    if outcome.violation or not outcome.history:
        return outcome
    return attrs.evolve(outcome, violation=history_violation(outcome))  # type: ignore[misc]  # a value is an attrs class
