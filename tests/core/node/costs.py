"""A cost model without a clock: the bytecodes that the broker executes, by turn and function.

It does not see the time inside C functions, such as checksums, codecs and system calls, nor compiled modules.
"""

import gc
import sys
from collections import Counter
from contextlib import contextmanager

ENTRIES = {"Server.handle", "Server.tick", "Server.drain", "Server.deadline", "Node.handle"}
TURN_END = "Server.drain"


class TurnCosts:
    """turns: the bytecodes of each function in each turn."""

    def __init__(self):
        self.turns = [Counter()]
        self._entry = None

    @property
    def total(self):
        return sum(turn.total() for turn in self.turns)

    @property
    def longest(self):
        return max(self.turns, key=Counter.total)

    def called(self, frame, _event, _argument):
        if self._entry is None:
            if frame.f_code.co_qualname not in ENTRIES:
                return None
            self._entry = frame
        count = 0

        def step(frame, event, _argument):
            nonlocal count
            if event == "opcode":
                count += 1
            elif event == "return":
                self._returned(frame, count)
            return step

        frame.f_trace, frame.f_trace_lines, frame.f_trace_opcodes = step, False, True
        return step

    def _returned(self, frame, count):
        self.turns[-1][f"{frame.f_globals.get('__name__', '')}:{frame.f_code.co_qualname}"] += count
        if frame is self._entry:
            self._entry = None
            if frame.f_code.co_qualname == TURN_END:
                self.turns.append(Counter())


@contextmanager
def counted():
    """Count the work of all brokers inside the block."""
    costs, before = TurnCosts(), sys.gettrace()
    sys._getframe().f_trace_opcodes = (
        True  # Python 3.12 reports opcodes only if a frame asked before `settrace`
    )
    was_collecting = gc.isenabled()
    gc.disable()  # finalizers and callbacks of other tests would count as the broker's work
    sys.settrace(costs.called)
    try:
        yield costs
    finally:
        sys.settrace(before)
        if was_collecting:
            gc.enable()
    assert costs.total, "nothing was counted"
