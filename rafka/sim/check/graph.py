"""Finds cycles in the dependency graph of a history's transactions, as the isolation checker needs.

Nodes are ints. An edge from a to b has one or more of the types WW, WR, RW, PROCESS and REALTIME, stored as a bit
mask. The node at which an edge ends is called its head. An RW edge is also called an anti-dependency.

A history's graph is nearly acyclic, and most edges go forward in time. Nodes are therefore first ordered so that an
edge goes backward only if it is part of a cycle. Every cycle lies within an interval that backward edges cover.
Strongly connected components are computed only in those intervals (iterative Tarjan, over adjacency in two flat
lists), and cycles are classified by breadth-first search within components.
"""

from collections.abc import Iterable, Sequence
from itertools import compress
from operator import lt
from typing import Final

import attrs

WW: Final = 1
"""a wrote, then b overwrote."""
WR: Final = 2
"""b read a's write."""
RW: Final = 4
"""b overwrote the version that a read."""
PROCESS: Final = 8
"""a was before b in one process."""
REALTIME: Final = 16
"""a ended before b began."""

BITS: Final = (WW, WR, RW, PROCESS, REALTIME)
BITS_OF: Final = [[bit for bit in BITS if bit & mask] for mask in range(2 * REALTIME)]
"""For each mask, the edge types that it contains."""

FOREVER: Final = 1 << 63

VISITS: Final = 500_000
"""The most edges visited in the search for one kind of cycle in one component."""


def untangled(
    begins: Sequence[int], ends: Sequence[int], sources: Sequence[int], targets: Sequence[int]
) -> tuple[list[int], list[tuple[int, int]]]:
    """Order nodes consistently with real time, so that only edges of cycles go backward.

    `begins` and `ends` hold each node's instants, which are all distinct. Edge i goes from `sources[i]` to
    `targets[i]`; either may be -1, for no node. Return the order and its backward edges. Both are empty if there is
    no cycle, even with real-time edges.

    Nodes are ordered by their end, each after its predecessors. A predecessor that ends later is moved forward if
    it has begun, since delaying it would delay its successors. Edges between nodes that do not overlap always go
    forward, so only the others are examined.
    """
    # Node -1 indexes a sentinel that begins after, and ends before, every other node.
    begin = [*begins, FOREVER]
    end = [*ends, -1]
    # An edge needs no attention if its source ended before its target began. Only the others are kept.
    overlaps = list(map(lt, map(begin.__getitem__, targets), map(end.__getitem__, sources)))
    if True not in overlaps:
        return [], []
    # Incoming edges form linked lists in flat arrays, which avoids a list object for each node.
    last_edge: dict[int, int] = {}
    """For each node, the number of its last incoming edge."""
    previous_edge: list[int] = []
    """For each edge, the number of the previous edge to the same node, or -1."""
    waits_for = list(compress(sources, overlaps))
    """For each edge, its source."""
    late: dict[int, None] = {}
    """The nodes with a predecessor that ends after they do."""
    for number, (source, target) in enumerate(zip(waits_for, compress(targets, overlaps), strict=True)):
        previous_edge.append(last_edge.get(target, -1))
        last_edge[target] = number
        if end[source] > end[target]:
            late[target] = None
    early: dict[int, int] = {}
    """The nodes that the search has placed, in order, each with the end time at which it is placed."""
    back: list[tuple[int, int]] = []
    # Search depth first through the predecessors of each late node, and place them just before it. `path` holds the
    # next edge to follow from each node on the current path. A predecessor that is on the path, or has not begun by
    # then, cannot be placed earlier, so its edge goes backward.
    for root in sorted(late, key=end.__getitem__):
        if root in early:
            continue
        limit = end[root]
        node = root
        path = {root: last_edge[root]}
        while path:
            edge = path[node]
            while edge >= 0:
                other = waits_for[edge]
                edge = previous_edge[edge]
                if end[other] < limit or other in early or other == node:
                    continue
                if other not in path and begin[other] < limit:
                    path[node] = edge
                    path[other] = last_edge.get(other, -1)
                    node = other
                    break
                back.append((other, node))
            else:
                del path[node]
                early[node] = limit
                node = next(reversed(path), -1)
    if not back:
        return [], []
    order = [*early, *(node for node in range(len(ends)) if node not in early)]
    order.sort(key=lambda node: early.get(node, end[node]))
    return order, back


def stretches(back: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Return the disjoint, ascending intervals [first, last] that the backward edges (source, target) cover."""
    intervals: list[tuple[int, int]] = []
    for first, last in sorted((first, last) for last, first in back):
        if intervals and first <= intervals[-1][1]:
            intervals[-1] = intervals[-1][0], max(intervals[-1][1], last)
        else:
            intervals.append((first, last))
    return intervals


def components(count: int, sources: Sequence[int], targets: Sequence[int]) -> list[list[int]]:
    """Return the strongly connected components of more than one node. Nodes are 0…count-1."""
    starts, heads = adjacency(count, sources, targets)
    # Tarjan's algorithm: `index` is a node's number in the order of visits, or 0 before its visit. `low` is the
    # lowest such number that the node reaches on the stack. `path` replaces the recursion.
    index = [0] * count
    low = [0] * count
    on_stack = bytearray(count)
    next_edge = starts[:-1]
    stack: list[int] = []
    result: list[list[int]] = []
    clock = 0
    for root in range(count):
        if index[root]:
            continue
        path = [root]
        while path:
            node = path[-1]
            if not index[node]:
                clock += 1
                index[node] = low[node] = clock
                stack.append(node)
                on_stack[node] = 1
            edge = next_edge[node]
            end = starts[node + 1]
            child = -1
            while edge < end:
                head = heads[edge]
                edge += 1
                if not index[head]:
                    child = head
                    break
                if on_stack[head] and index[head] < low[node]:
                    low[node] = index[head]
            next_edge[node] = edge
            if child >= 0:
                path.append(child)
                continue
            path.pop()
            if path and low[node] < low[path[-1]]:
                low[path[-1]] = low[node]
            if low[node] == index[node]:
                start = len(stack) - 1
                while stack[start] != node:
                    start -= 1
                members = stack[start:]
                del stack[start:]
                for member in members:
                    on_stack[member] = 0
                if len(members) > 1:
                    result.append(members)
    return result


def adjacency(count: int, sources: Sequence[int], targets: Sequence[int]) -> tuple[list[int], list[int]]:
    """Group edges by source: the heads of node n are heads[starts[n]:starts[n + 1]]."""
    starts = [0] * (count + 1)
    for source in sources:
        starts[source + 1] += 1
    for node in range(count):
        starts[node + 1] += starts[node]
    heads = [0] * len(sources)
    free = starts[:-1]
    for source, target in zip(sources, targets, strict=True):
        heads[free[source]] = target
        free[source] += 1
    return starts, heads


@attrs.frozen
class CycleKind:
    """A class of cycles, such as G1c, described by the edges that they may and must have."""

    name: str
    first: int
    """A mask of the edge types allowed for the first edge."""
    rest: int
    """A mask of the edge types allowed for the other edges."""
    anti: int = 0
    """The number of RW edges. 2 stands for two or more."""
    apart: bool = False
    """Whether no two RW edges may be adjacent."""
    also: int = 0
    """A mask of edge types of which the cycle must contain one, or 0."""


def with_variants(kinds: Sequence[CycleKind]) -> list[CycleKind]:
    """Return the kinds with their process-order and real-time variants."""
    every = list(kinds)
    for suffix, mask, also in (("process", PROCESS, PROCESS), ("realtime", PROCESS | REALTIME, REALTIME)):
        for kind in kinds:
            first = kind.first | mask if kind.apart else kind.first
            name = f"{kind.name}-{suffix}"
            every.append(attrs.evolve(kind, name=name, first=first, rest=kind.rest | mask, also=also))
    return every


KINDS: Final = (
    CycleKind("G0", WW, WW),
    CycleKind("G1c", WR, WW | WR),
    CycleKind("G-single", RW, WW | WR, anti=1),
    CycleKind("G-nonadjacent", WW | WR, WW | WR | RW, anti=2, apart=True),
    CycleKind("G2", RW, WW | WR | RW, anti=2),
)
"""Adya's cycles under Elle's names, most severe first."""

DependencyGraph = dict[int, dict[int, int]]
"""node → node → the kinds of edge between them, as a mask."""
Cycle = list[tuple[int, int]]
"""Nodes, each with the kind of the edge that leads to the next; the last leads to the first."""


ANTI: Final = 4
"""Search state: the unit of the RW edge count, which saturates at 2."""
LAST: Final = 2
"""Search state: the last edge was RW."""
ALSO: Final = 1
"""Search state: the path contains an edge of `also`."""
STATES: Final = 16
"""The number of search states per node: the three kinds of flags above fit in four bits."""


def find_cycle(
    kind: CycleKind, edges: DependencyGraph, visits: int = VISITS, starts: Iterable[int] | None = None
) -> Cycle | None:
    """Find a shortest cycle of a kind. Return None if there is none, or none within `visits` visited edges.

    The search begins at the nodes in `starts`, by default at all.
    """
    best: Cycle | None = None
    for start in edges if starts is None else starts:
        heads = edges[start]
        if any(mask & kind.first for mask in heads.values()):
            cycle, visited = search_from(kind, edges, start, visits)
            visits -= visited
            if cycle is not None and (best is None or len(cycle) < len(best)):
                best = cycle
            if visits <= 0 or (best is not None and len(best) == 2):
                break
    return best


def search_from(kind: CycleKind, edges: DependencyGraph, start: int, visits: int) -> tuple[Cycle | None, int]:
    """Search breadth first for a cycle whose first edge leaves `start`. Also return the number of visits.

    A search state packs a node and the flags of the path to it into one int.
    """
    root = start * STATES
    came_from: dict[int, tuple[int, int]] = {}
    queue = [root]
    visited = 0
    for state in queue:
        allowed = kind.first if state == root else kind.rest
        heads = edges.get(state // STATES, {})
        visited += len(heads)
        if visited > visits:
            break
        for head, mask in heads.items():
            if not mask & allowed:
                continue
            for bit in BITS_OF[mask & allowed]:
                flags = follow(kind, state % STATES, bit)
                next_state = head * STATES + flags
                if flags < 0 or next_state in came_from:
                    continue
                came_from[next_state] = state, bit
                if head != start:
                    queue.append(next_state)
                elif flags // ANTI == kind.anti and (flags & ALSO or not kind.also):
                    cycle = walk_back(came_from, root, next_state)
                    if len({node for node, _ in cycle}) == len(cycle):
                        return cycle, visited
    return None, visited


def follow(kind: CycleKind, flags: int, bit: int) -> int:
    """Return a path's flags after one more edge; -1 if the kind forbids that edge there."""
    also = flags & ALSO | (ALSO if bit & kind.also else 0)
    anti = flags // ANTI
    if bit != RW:
        return anti * ANTI | also
    has_all_rw_edges = kind.anti < 2 and anti >= kind.anti
    if (kind.apart and flags & LAST) or has_all_rw_edges:
        return -1
    return min(2, anti + 1) * ANTI | LAST | also


def walk_back(came: dict[int, tuple[int, int]], root: int, state: int) -> Cycle:
    """Return the path from the root to a state."""
    cycle: Cycle = []
    while True:
        state, bit = came[state]
        cycle.append((state // STATES, bit))
        if state == root:
            return cycle[::-1]


def any_kind_of(cycle: Cycle) -> str:
    """Name a cycle by its edges."""
    bits = [bit for _, bit in cycle]
    anti = bits.count(RW)
    apart = all(not (a == RW == b) for a, b in zip(bits, [*bits[1:], bits[0]], strict=True))
    if anti == 0:
        base = "G1c" if WR in bits else "G0"
    else:
        base = "G-single" if anti == 1 else "G-nonadjacent" if apart else "G2"
    return base + ("-realtime" if REALTIME in bits else "-process" if PROCESS in bits else "")


def some_cycle(edges: DependencyGraph) -> Cycle:
    """Find a shortest cycle of any kind through the first node of a component."""
    start = next(iter(edges))
    came_from: dict[int, tuple[int, int]] = {}
    queue = [start]
    for node in queue:
        for head, mask in edges.get(node, {}).items():
            # Any one of the edge's types will do; this takes the lowest bit.
            bit = mask & -mask
            if head == start:
                cycle = [(node, bit)]
                while node != start:
                    node, bit = came_from[node]  # noqa: PLW2901 – the queue is done with
                    cycle.append((node, bit))
                return cycle[::-1]
            if head not in came_from:
                came_from[head] = node, bit
                queue.append(head)
    raise ValueError("these nodes are not strongly connected")
