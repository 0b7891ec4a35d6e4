"""Converts the state that earlier releases have stored for a continuous query, when its task starts."""

from typing import Final

from rafka.sql.views.batches import ChangeBatch
from rafka.sql.views.steps import WHOLE, BatchStep, StoredBags
from rafka.streams.operators.operation import Wiring

EXTRA_SEEDS: Final = b"e"
"""The prefix under which `views/migrations.py` stores the totals to retract."""


def retract_extra_seeds(wiring: Wiring, step: BatchStep) -> None:
    """Retract the totals of no rows that were written in addition to the real one. Before 0.5.0, every task had one."""
    extra = StoredBags(wiring.store.raw, EXTRA_SEEDS)

    def retract(wall_ms: int) -> None:
        retracted = extra.replace({WHOLE: {}})[WHOLE]
        step.forward(ChangeBatch.of([(row, weight, wall_ms) for row, weight in retracted.items()]))

    if extra.read([WHOLE])[WHOLE]:
        wiring.context.on_tick.append(retract)
