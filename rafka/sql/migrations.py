"""Converts the state that earlier releases have stored for a continuous query, when its task starts."""

from functools import partial

from rafka.sql.views.batches import ChangeBatch
from rafka.sql.views.steps import WHOLE, BatchStep, StoredBags
from rafka.streams.operators.operation import Wiring


def retract_extra_seed(wiring: Wiring, step: BatchStep, results: StoredBags) -> None:
    """Retract the total of no rows, in a task that does not compute the total. Before 0.5.0, every task had one."""
    if results.read([WHOLE])[WHOLE]:
        wiring.context.on_tick.append(partial(_retract, step, results))


def _retract(step: BatchStep, results: StoredBags, wall_ms: int) -> None:
    retracted = results.replace({WHOLE: {}})[WHOLE]
    step.forward(ChangeBatch.of([(row, weight, wall_ms) for row, weight in retracted.items()]))
