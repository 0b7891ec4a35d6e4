"""Gives a result's rows the primary key that the planner has derived, without storing the rows. For example:

    SELECT id, (min(__others)).c0 AS total FROM (SELECT id, {c0: total} AS __others FROM orders) AS __rows GROUP BY id

    write [copies-3]
      one_row_for_each_key [keys-2]
        regroup [rows-1]
          transform                   computes the key from `id`
            read orders

That is the form in which `keys.grouped_by_key` states a key. If the key is proven, each group has one row, which the
step passes on. Two rows can still share a key if a table has one row under two record keys. The later row then
*waits* in the store, and takes the place of the *shown* one when that is retracted.
"""

from collections import Counter
from typing import Final

import attrs

from rafka.sql.views.batches import Bag, ChangeBatch
from rafka.sql.views.builder import PlanBuilder
from rafka.sql.views.grouped_select import GroupedSelect
from rafka.sql.views.growth import Growth
from rafka.sql.views.nodes import FunctionCall, rewritten
from rafka.sql.views.relations import KEY, ROWS, ViewRelation, listed
from rafka.sql.views.steps import BatchStep, StoredBags, entry_starts
from rafka.streams.operators.operation import Push, Wiring

STATES: Final = b"k"
"""The prefix of the entries that have one of the following states, for each key that has rows."""
_ALONE: Final = b"a"
"""The key's only row is shown, and not stored."""
_WITH_OTHERS: Final = b"w"
"""One row is shown, and the others are stored."""
ALL_STORED: Final = b"s"
"""All rows are stored, and it is not known which one is shown."""
WAITING: Final = b"0"
"""The prefix of the stored rows."""


def plan_proven_key(plan: PlanBuilder, grouped: GroupedSelect, rows: ViewRelation) -> ViewRelation:
    """Plan the GROUP BY of `grouped_by_key`. `rows` have their KEY."""
    keyed = plan.regroup_by(rows)
    flow = plan.step(one_row_for_each_key, keyed.flow, store="keys")
    plan.ledger.set_growth(flow, Growth.GROUPS)
    plan.ledger.record("PRIMARY KEY", "the key of each row", like=flow)

    block = grouped.block
    items = rewritten(
        block.select.items, FunctionCall, lambda call: call.arguments[0] if call.name == "min" else None
    )
    cells = ", ".join(map(plan.sql.text, items))
    with_key = f"FROM (SELECT {cells}, {KEY} FROM {ROWS}) AS t({listed(block.columns)}, {KEY})"
    query = f"SELECT {listed(block.columns)} {with_key}"
    return attrs.evolve(
        plan.with_query(ViewRelation(flow, keyed.columns, "", {}, can_retract=True), query),
        keys=grouped.unique_keys(),
        is_unique=True,
        query_with_key=with_key,
    )


def one_row_for_each_key(wiring: Wiring) -> list[Push]:
    """Build the operator that passes on the changes of each key's shown row. An update writes nothing to its store."""
    store = wiring.store.raw
    waiting = StoredBags(store, WAITING)

    def take(batch: ChangeBatch) -> None:
        changes = batch.by_key()
        entry_keys = dict(zip(changes, entry_starts(STATES, changes), strict=True))
        old_states = store.get_many(entry_keys.values())
        new_states: dict[bytes, bytes | None] = {}
        shared_keys = []
        for key, entry_key in entry_keys.items():
            state = old_states.get(entry_key)
            row_count = sum(changes[key].values(), state == _ALONE)
            if row_count > 1 or state not in (None, _ALONE):
                shared_keys.append(key)
            elif row_count != (state == _ALONE):
                new_states[entry_key] = _ALONE if row_count > 0 else None

        stored = waiting.read(shared_keys)
        remaining = {}
        for key, rows in stored.items():
            is_shown = old_states.get(entry_keys[key]) in (_ALONE, _WITH_OTHERS)
            changes[key], remaining[key], state = _chosen(changes[key], rows, is_shown=is_shown)
            new_states[entry_keys[key]] = state
        waiting.replace(remaining, stored)
        store.update(new_states)
        step.emit(changes)

    step = BatchStep(wiring, take)
    return step.pushes


def _chosen(changes: Bag, stored: Bag, *, is_shown: bool) -> tuple[Bag, Bag, bytes | None]:
    """Apply a key's changes to its stored rows. Return the changes to pass on, the rows to store, and the key's state.

    `is_shown` says that the key has a further row, which is shown.
    """
    rows = Counter(stored)
    rows.update(changes)
    waiting = +rows
    if is_shown and not -rows:
        return {}, waiting, _WITH_OTHERS if waiting else _ALONE
    passed_on = {row: -1 for row, weight in changes.items() if weight < 0}
    if not waiting:
        return passed_on, waiting, None
    shown = min(waiting)
    waiting -= Counter([shown])
    return passed_on | {shown: 1}, waiting, _WITH_OTHERS if waiting else _ALONE
