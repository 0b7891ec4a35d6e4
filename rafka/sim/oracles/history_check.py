"""Runs the offline checkers on the history of a run, which is the record of its clients' operations.

The checkers must agree on every seed with the ledger, which checks the run as it goes (`ledger.py`). The ledger
sees the disk and excuses each loss individually, but a history has only the clients' observations. Its header
therefore lists the anomalies that the run permits: the symptoms of data loss in a run with losses or corruption,
and unread records if records are deleted or a violation ended the run early.
"""

from typing import Any

from rafka.core.shape import evolve
from rafka.sim.check.judge import judge
from rafka.sim.check.reader import taken
from rafka.sim.fault_profiles import DAMAGING, LYING
from rafka.sim.knobs import SOON_MINUTES
from rafka.sim.oracles.allowances import HISTORY_WITH_DELETIONS, HISTORY_WITH_LOSSES, AllowanceUses
from rafka.sim.outcome import Outcome

NAME = "history"
"""The prefix of violations that the history checkers find."""
CUT_SHORT = ("unseen",)
"""The anomalies that are permitted if a violation has ended the run early."""
DELETING = ("lost-write", "unseen", "commit-ahead")
"""The anomalies that are permitted if the run deletes records."""
EXPIRING = ("commit-regress",)
"""The anomalies that are permitted if committed offsets expire within the run."""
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
"""The anomalies that are permitted if the run may lose data."""


def header_of(outcome: Outcome) -> dict[str, Any]:
    """Return the header of a run's history, with the anomalies that the run permits.

    "history" is the version of the format, and "dense" says that the logs have no gaps in their offsets.
    """
    is_lossy, deletes = _is_lossy(outcome), _deletes_records(outcome)
    is_cut_short = bool(outcome.violation) and not outcome.violation.startswith(f"{NAME}: ")
    allow: tuple[str, ...] = ()
    if is_lossy:
        allow = LOSING
    elif deletes:
        allow = DELETING
    elif is_cut_short:
        allow = CUT_SHORT
    if _expires_commits(outcome):
        allow = (*allow, *EXPIRING)
    return {"history": 1, "allow": list(allow), "dense": not (is_lossy or deletes)}


def _is_lossy(outcome: Outcome) -> bool:
    return bool(outcome.knobs["flush_os"] or outcome.excused or outcome.levels.keys() & {*DAMAGING, *LYING})


def _deletes_records(outcome: Outcome) -> bool:
    knobs = outcome.knobs
    return bool(knobs["deletes_records"]) or knobs["retention_ms"] != -1 or knobs["retention_bytes"] != -1


def _expires_commits(outcome: Outcome) -> bool:
    return outcome.knobs["offsets_retention_minutes"] in range(SOON_MINUTES)


def history_violation(outcome: Outcome) -> str:
    """Return the violation in a run's history; "" if there is none. The run must have kept its history."""
    history = taken([header_of(outcome), *outcome.history])
    forbidden = [finding for finding in judge(history).found if not finding.allowed]
    return f"{NAME}: {forbidden[0].name}: {forbidden[0].cases[0].words}" if forbidden else ""


def judged(outcome: Outcome) -> Outcome:
    """Check the history of an outcome that has no violation yet, and add the result to the outcome."""
    if outcome.violation or not outcome.history:
        return outcome
    uses = AllowanceUses()
    uses.allows(HISTORY_WITH_LOSSES, when=_is_lossy(outcome))
    uses.allows(HISTORY_WITH_DELETIONS, when=_deletes_records(outcome) or _expires_commits(outcome))
    return evolve(outcome, violation=history_violation(outcome), allowances=outcome.allowances | uses.counts)
