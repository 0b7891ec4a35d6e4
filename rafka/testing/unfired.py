"""Fails a test that has injected a fault which no request has met. Such a test has not tested what it says.

The pytest plugin imports this module in every run, so it imports nothing of the broker.
"""

import inspect
from collections.abc import Sequence
from itertools import count
from pathlib import Path
from typing import NamedTuple, Protocol
from weakref import WeakSet

ADVICE = "check what it is aimed at, or pass optional=True if it need not fire"
_serial_numbers = count()
_ledgers: "WeakSet[FaultLedger]" = WeakSet()


class CountsFirings(Protocol):
    """The part of a fault that a ledger reads."""

    fired: int


class FaultCall(NamedTuple):
    """The call with which a test has injected a fault, and where that call is written."""

    text: str
    file: str
    line: int


class FaultLedger:
    """The faults of one broker or cluster that have not been checked yet, including those that were healed."""

    def __init__(self) -> None:
        self._entries: dict[int, tuple[FaultCall, CountsFirings]] = {}
        """By a serial number that all ledgers share."""
        _ledgers.add(self)

    def add(self, fault: CountsFirings, text: str) -> None:
        """Expect a fault to fire. `text` describes the call that has injected it."""
        frame = inspect.currentframe()
        assert frame is not None
        while frame.f_back is not None and Path(frame.f_code.co_filename).parent == Path(__file__).parent:
            frame = frame.f_back
        call = FaultCall(text, frame.f_code.co_filename, frame.f_lineno)
        self._entries[next(_serial_numbers)] = call, fault

    def take_firings(self) -> dict[FaultCall, bool]:
        """Remove all faults, and return for each call whether a fault of that call has fired."""
        entries = list(self._entries.values())
        self._entries.clear()
        fired = {call for call, fault in entries if fault.fired}
        return {call: call in fired for call, _ in entries}

    def take_unfired(self, since: int = 0) -> list[FaultCall]:
        """Remove the faults from the serial number `since` on, and return those that have not fired."""
        taken = [self._entries.pop(number) for number in list(self._entries) if number >= since]
        return [call for call, fault in taken if not fault.fired]


def next_serial_number() -> int:
    """Return a number that is above those of all faults so far, and below those of all later ones."""
    return next(_serial_numbers)


def check_faults_since(serial_number: int) -> None:
    """Report the unfired faults that were injected into any broker since `next_serial_number` returned this."""
    __tracebackhide__ = True
    report_unfired([call for ledger in list(_ledgers) for call in ledger.take_unfired(serial_number)])


def report_unfired(calls: Sequence[FaultCall]) -> None:
    """Raise AssertionError if there are faults that never fired."""
    __tracebackhide__ = True
    if calls:
        listed = ", ".join(f"{call.text} at {Path(call.file).name} line {call.line}" for call in calls)
        raise AssertionError(f"a fault never fired: {listed}; {ADVICE}")
