"""The liveness conditions that a cluster must meet once the faults end.

They apply to the core, which is the set of nodes that are healthy and connected from then on.

    LV1  the quorum has a leader, and so has every partition that a node of the core can lead; a leader outside the
         core must work with the core
    LV2  the records that leaders had at the start of the phase are committed wherever the ISR is large enough; the
         run itself checks that clients get responses
    LV3  committed records are on every replica of the core
    LV4  every replica of the core is in sync again
    LV5  every broker of the core is unfenced, and votes
    LV6  reassignments have finished
    LV8  the number of events is bounded
    LV9  a node with a wrong clock uses the majority's time, if most clocks agree
    LV10 a starting node removes replicas that were moved or deleted while it was down, if they have their
         topic's id (`stored_replicas.py`)

Nodes outside the core can stay down, cut off or partly working. A partition is excused if a disk outside the core
may have acknowledged records that the core's disks lack (`holders.py`).
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

from rafka.sim.oracles.allowances import CORE_LACKS_RECORDS, AllowanceUses
from rafka.sim.oracles.views import NO_LEADER, PartitionView, ReplicaView

AGREE_MS = 60_000
"""The largest difference between two clocks that agree."""
DRIFT_MS = 1_000
"""The allowance for drift since the clocks were compared."""


def unmet(
    core: frozenset[int],
    states: Iterable[PartitionView],
    views: Mapping[int, Mapping[str, ReplicaView]],
    fenced: frozenset[int],
    quorum: Sequence[int],
    ends: dict[tuple[str, int], int],
    can_lead: Callable[[PartitionView, frozenset[int]], bool] = lambda *_: False,
    allowances: AllowanceUses | None = None,
) -> list[str]:
    """Return a description of each condition that is not met yet.

    `states` has the partitions in the core's newest metadata, `views` the replicas of each node, and `quorum` the
    leaders of the metadata quorum.

    `ends` has the leader's log end at the first call, by partition and leader epoch. This function fills it in, so
    pass the same dictionary each time.

    `can_lead` says whether the core's disks suffice for a partition. `allowances` counts the excused partitions.
    """
    problems = [f"LV5: {node_id} is fenced" for node_id in sorted(core & fenced)]
    if not quorum:
        problems.append("LV1: the quorum has no leader")
    for state in states:
        if not is_excused(state, core, has_records=can_lead(state, core)):
            problems += _of_partition(state, core, views, ends)
        elif allowances is not None:
            allowances.allows(CORE_LACKS_RECORDS)
    return problems


def wrong_clocks(clocks: Mapping[int, int], taken: Mapping[int, int]) -> list[str]:
    """Report the nodes that use a wrong time, if a majority of the clocks agree.

    `clocks` has each host's wall clock, and `taken` the time that each node uses, both in milliseconds.
    """
    for first in clocks.values():
        majority = [clock for clock in clocks.values() if first <= clock <= first + AGREE_MS]
        if len(majority) * 2 > len(clocks):
            low, high = first - AGREE_MS - DRIFT_MS, max(majority) + AGREE_MS + DRIFT_MS
            return [f"LV9: {node} uses a wrong clock" for node, ms in taken.items() if not low <= ms <= high]
    return []


def is_excused(state: PartitionView, core: frozenset[int], *, has_records: bool = False) -> bool:
    """Return whether a core need not serve a partition.

    The core must serve it if its disks have the records, and also if it has a member of the ISR or the ELR.
    """
    return not has_records and not core.intersection((*state.isr, *state.elr))


def _of_partition(
    state: PartitionView,
    core: frozenset[int],
    views: Mapping[int, Mapping[str, ReplicaView]],
    ends: dict[tuple[str, int], int],
) -> list[str]:
    key = state.key
    if state.leader == NO_LEADER:
        return [f"LV1: {key} has no leader (ISR {state.isr})"]
    leading = views.get(state.leader, {}).get(key)
    if leading is None or leading.leader_epoch != state.leader_epoch:
        return [f"LV1: {state.leader} does not lead {key} yet"]
    problems = (
        [f"LV6: {key} is still being moved"] if state.is_moving and core.issuperset(state.replicas) else []
    )
    end_to_commit = min(ends.setdefault((key, state.leader_epoch), leading.log_end), leading.log_end)
    if leading.high_watermark < end_to_commit and state.is_enough(state.isr):
        problems.append(
            f"LV2: {state.leader} had {key} up to {end_to_commit}, and has committed {leading.high_watermark}"
        )
    for replica in state.replicas:
        if replica not in core:
            continue
        view = views.get(replica, {}).get(key)
        if view is None or view.durable_end < leading.high_watermark:
            end = None if view is None else view.durable_end
            problems.append(
                f"LV3: {replica} has {key} up to {end}, below the committed {leading.high_watermark}"
            )
        if replica not in state.isr:
            problems.append(f"LV4: {replica} is not in sync in {key}")
    return problems
