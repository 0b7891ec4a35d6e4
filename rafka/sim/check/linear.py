"""The linearizability checker: Wing and Gong's search with Lowe's and Porcupine's optimizations, per object.

Every operation must take effect at one instant between its invocation and its completion. Two likely witnesses are
tried first: completion order, and the order that the results imply. Otherwise a depth-first search picks among the
calls that no unlinearized completion precedes. It unlinks and relinks calls in a time-ordered list, and never visits a
pair (linearized calls, state) twice. The set is stored as a prefix length and a bitmap, so its size depends only on
concurrency. The search is exponential at worst; when its budget of pairs is spent, the verdict is unknown.

Sources: G. Lowe, Testing for linearizability, 2017; A. Horn and D. Kroening, Faster linearizability checking via
P-compositionality, 2015.
"""

from collections.abc import Sequence
from typing import Any, Final

import attrs

from rafka.sim.check.history import FAIL, INFO, NEVER, OK, Call, History, HistoryError
from rafka.sim.check.models import IMPOSSIBLE, UNTOLD, Model, prepared
from rafka.sim.check.report import Findings

BUDGET: Final = 2_000_000
"""The most (linearized calls, state) pairs cached for one object; about 250 bytes each."""

CallSet = tuple[int, int, int]
"""A set of linearized calls: the length of a prefix of the completed calls, a bitmap of later completed calls, and a
bitmap of the indeterminate calls, which need never take effect.
"""


@attrs.define(eq=False)
class Operations:
    """The calls on one object that may have had an effect, as parallel lists in order of invocation."""

    model: Model
    ops: list[int]
    """Each call's op in the history."""
    begin: list[int]
    end: list[int]
    f: list[str]
    asked: list[Any]
    """Each call's argument."""
    told: list[Any]
    """Each call's result, or UNTOLD if it is unknown."""


@attrs.define(eq=False)
class Answer:
    """The result of a search for a linearization."""

    linearizable: bool | None
    """None if the budget was spent before the question was decided."""
    order: list[int]
    """The longest linearization found, as call numbers."""
    stuck: int | None = None
    """The call that could not follow `order`."""
    states: int = 0
    """The number of (linearized calls, state) pairs visited."""


def check_objects(history: History, model: Model, found: Findings, budget: int = BUDGET) -> None:
    """Check every object of a history. Raises HistoryError for an operation that the model lacks."""
    for name, calls in history.calls.items():
        operations = gather(history, model, calls)
        answer = search(operations, budget)
        found.stats["operations"] = found.stats.get("operations", 0) + len(operations.ops)
        found.stats["states"] = found.stats.get("states", 0) + answer.states
        label = f"{model.name} {name}".strip()
        if answer.linearizable is None:
            found.unknown.append(f"{label}: not decided after {answer.states} states")
        elif not answer.linearizable:
            explain(operations, answer, label, found)


def gather(history: History, model: Model, calls: Sequence[Call]) -> Operations:
    """Collect the relevant calls, omitting failed calls and indeterminate reads."""
    gathered = Operations(model, [], [], [], [], [], [])
    for call in calls:
        outcome = history.outcome[call.op]
        if call.f not in model.functions:
            raise HistoryError(history.begin[call.op], f"a {model.name} has no {call.f!r}")
        if outcome == FAIL or (outcome == INFO and call.f in model.reads):
            continue
        try:
            result = call.told if outcome == OK or call.f not in model.reads else None
            argument, answer = prepared(model, call.f, call.asked, result)
        except ValueError as error:
            raise HistoryError(history.begin[call.op], str(error)) from None
        gathered.ops.append(call.op)
        gathered.begin.append(history.begin[call.op])
        gathered.end.append(history.end[call.op])
        gathered.f.append(call.f)
        gathered.asked.append(argument)
        gathered.told.append(answer if outcome == OK else UNTOLD)
    return gathered


def search(operations: Operations, budget: int = BUDGET) -> Answer:
    """Find a linearization."""
    for witness in witnesses(operations):
        if holds(operations, witness):
            return Answer(linearizable=True, order=witness)
    return Search(operations, budget).run()


def witnesses(operations: Operations) -> list[list[int]]:
    """Return likely linearizations: by completion, and for streams by returned tail, with reads after appends."""
    completed = [i for i, end in enumerate(operations.end) if end != NEVER]
    orders = [sorted(completed, key=operations.end.__getitem__)]
    if operations.model.name == "stream":
        sort_keys = {}
        for i in completed:
            result = operations.told[i]
            tail = result[0] if operations.f[i] == "read" else result
            if type(tail) is not int:
                return orders
            sort_keys[i] = tail, operations.f[i] != "append", operations.end[i]
        orders.append(sorted(completed, key=sort_keys.__getitem__))
    return orders


def holds(operations: Operations, order: list[int]) -> bool:
    """Whether an order respects real time and the model."""
    earliest = NEVER
    for i in reversed(order):
        earliest = min(earliest, operations.end[i])
        if earliest < operations.begin[i]:
            return False
    state = operations.model.start
    step = operations.model.step
    for i in order:
        state = step(state, operations.f[i], operations.asked[i], operations.told[i])
        if state is IMPOSSIBLE:
            return False
    return True


class Search:
    """The depth-first search. Nodes 1…2n are calls and completions in time order; 0 is the head of their list."""

    def __init__(self, operations: Operations, budget: int) -> None:
        self._operations = operations
        self._budget = budget
        count = len(operations.ops)
        moments = [(line, 0, i) for i, line in enumerate(operations.begin)]
        moments += [(line, 1, i) for i, line in enumerate(operations.end)]
        moments.sort()
        self._next = [*range(1, 2 * count + 1), 0]
        self._previous = [2 * count, *range(2 * count)]
        self._call: list[int] = [-1] * (2 * count + 1)
        """By node: the number of the operation that is called there; -1 for completions."""
        self._rank = [0] * count
        """By call number: its index among the completed calls, or among the indeterminate calls."""
        for is_known in (True, False):
            alike = (i for i, line in enumerate(operations.end) if (line != NEVER) == is_known)
            for rank, i in enumerate(alike):
                self._rank[i] = rank
        self._completion_node = [0] * count
        """By call number: the node of its completion."""
        self._completed_call = [-1] * (2 * count + 1)
        """By node: the number of the operation that completes there; -1 for calls."""
        for node, (_, completion, i) in enumerate(moments, 1):
            if completion:
                self._completion_node[i] = node
                self._completed_call[node] = i
            else:
                self._call[node] = i

    def run(self) -> Answer:
        """Search until a linearization is found, all orders are exhausted, or the budget is spent."""
        operations = self._operations
        step = self._operations.model.step
        succ = self._next
        call = self._call
        remaining = sum(end != NEVER for end in operations.end)
        state = operations.model.start
        linearized = (0, 0, 0)
        node = succ[0]
        entered: set[tuple[CallSet, Any]] = set()
        stack: list[tuple[int, CallSet, Any]] = []
        best: list[int] = []
        common = 0  # the length of the common prefix of `best` and the stack
        stuck: int | None = None
        while remaining:
            i = call[node]
            if i >= 0:
                after = step(state, operations.f[i], operations.asked[i], operations.told[i])
                pair = (self._with(linearized, i), after)
                if after is not IMPOSSIBLE and pair not in entered:
                    if len(entered) >= self._budget:
                        return Answer(linearizable=None, order=best, states=len(entered))
                    entered.add(pair)
                    stack.append((node, linearized, state))
                    linearized, state = pair
                    if operations.end[i] != NEVER:
                        remaining -= 1
                    self._lift(node, i)
                    node = succ[0]
                else:
                    node = succ[node]
                continue
            # This node completes a call that is not linearized yet, so no later call may go first. Remember the
            # longest order so far, and take back the last choice.
            if len(stack) > len(best) or stuck is None:
                best[common:] = [call[list_node] for list_node, _, _ in stack[common:]]
                common = len(stack)
                stuck = self._completed_call[node]
            if not stack:
                return Answer(linearizable=False, order=best, stuck=stuck, states=len(entered))
            node, linearized, state = stack.pop()
            common = min(common, len(stack))
            i = call[node]
            if operations.end[i] != NEVER:
                remaining += 1
            self._unlift(node, i)
            node = succ[node]
        return Answer(
            linearizable=True, order=[call[list_node] for list_node, _, _ in stack], states=len(entered)
        )

    def _with(self, done: CallSet, i: int) -> CallSet:
        """Add a call to a set."""
        first, later, others = done
        if self._operations.end[i] == NEVER:
            return first, later, others | 1 << self._rank[i]
        later |= 1 << (self._rank[i] - first)
        # Count the lowest set bits that are contiguous, and move them from the bitmap into the prefix.
        more = (~later & (later + 1)).bit_length() - 1
        return first + more, later >> more, others

    def _lift(self, node: int, i: int) -> None:
        """Take a call and its completion out of the list."""
        succ = self._next
        prev = self._previous
        for list_node in (node, self._completion_node[i]):
            succ[prev[list_node]] = succ[list_node]
            prev[succ[list_node]] = prev[list_node]

    def _unlift(self, node: int, i: int) -> None:
        """Relink a call and its completion."""
        succ = self._next
        prev = self._previous
        for list_node in (self._completion_node[i], node):
            succ[prev[list_node]] = list_node
            prev[succ[list_node]] = list_node


def explain(operations: Operations, answer: Answer, label: str, found: Findings) -> None:
    """Report the longest linearization and the call that contradicts it."""
    state = operations.model.start
    for i in answer.order:
        state = operations.model.step(state, operations.f[i], operations.asked[i], operations.told[i])
    stuck = answer.stuck if answer.stuck is not None and answer.stuck >= 0 else 0
    result = operations.told[stuck]
    template = (
        "{}: no order explains all answers; {} of {} can be ordered, which leaves {!r}, and then {} cannot be"
    )
    stuck_call = f"{operations.f[stuck]} {operations.asked[stuck]!r} → {result!r}"
    ops = [operations.ops[i] for i in [*answer.order[-3:], stuck]]
    found.add(
        "not-linearizable", ops, template, label, len(answer.order), len(operations.ops), state, stuck_call
    )
