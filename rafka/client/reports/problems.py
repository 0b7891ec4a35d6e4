"""A health report in sentences, with a remedy for each problem."""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

from rafka.client.reports.health import ClusterHealth
from rafka.client.reports.quorum import tolerance_text
from rafka.client.reports.receipts import ReceiptIncident
from rafka.client.reports.replication import BELOW_MIN, LEADERLESS, UNDER_REPLICATED, UnhealthyPartition
from rafka.formats.address import join_address

SHOWN = 3
"""The number of names shown of a longer list."""


def summary(found: ClusterHealth) -> str:
    """Return the line for a healthy cluster."""
    told = [_count(len(found.up), "broker")]
    if found.quorum is not None:
        told += [_count(len(found.quorum.voters), "voter")]
    told += [_count(found.topics, "topic"), _count(found.partitions, "partition")]
    if found.reassigning:
        told += [f"{len(found.reassigning)} on the move"]
    return f"healthy: {', '.join(told)}"


def problems(found: ClusterHealth) -> Iterator[str]:
    """Yield a line with a remedy for each problem, root causes first."""
    if not found.has_controller:
        yield "no controller leads: start a majority of the controllers; the lines below may be out of date"
    if found.quorum is not None and found.quorum.silent:
        yield f"{tolerance_text(found.quorum)}: start stopped voters, or `rafka quorum remove` lost ones"
    if found.quorum is not None and (late := found.quorum.late):
        yield f"{_nodes('voter', late)} behind with the metadata: wait before you stop another"
    if found.down:
        what = f"{_nodes('broker', found.down)} down, or still starting"
        yield f"{what}: start stopped brokers, or `rafka unregister` lost ones"
    if found.unreachable:
        addresses = _some(join_address(*address) for address in found.unreachable.values())
        does = "does" if len(found.unreachable) == 1 else "do"
        yield (
            f"{_names('broker', found.unreachable)} {does} not answer at {addresses}, where clients "
            "are sent: check the process, the network and advertised.listeners"
        )
    for node, names in found.offline_replicas.items():
        what = f"{_count(len(names), 'replica')} ({_some(names)})"
        yield f"broker {node} cannot use the disk of {what}: see its log output"
    for trouble, (what, remedy) in TROUBLES.items():
        if unhealthy := [one for one in found.unhealthy if one.problem == trouble]:
            have = "has" if len(unhealthy) == 1 else "have"
            places = _some(f"{one.topic}-{one.partition}" for one in unhealthy)
            yield f"{_count(len(unhealthy), 'partition')} {have} {what} ({places}): {remedy(unhealthy, found)}"
    yield from _receipt_lines([one for one in found.receipts if not one.is_past])


def notices(found: ClusterHealth) -> Iterator[str]:
    """Yield a line for each past event that leaves the cluster healthy, but that its users must hear of."""
    return _receipt_lines([one for one in found.receipts if one.is_past])


def _receipt_lines(incidents: Sequence[ReceiptIncident]) -> Iterator[str]:
    for kind, text in RECEIPT_TEXTS.items():
        places = [
            f"{one.topic}-{one.partition} from offset {one.from_offset} on broker {one.broker}"
            for one in incidents
            if one.kind == kind
        ]
        if places:
            yield text.format(_some(places))


def _lead(unhealthy: Sequence[UnhealthyPartition], found: ClusterHealth) -> str:
    """Return the remedy that gives these partitions a leader with all records."""
    fit = {node for one in unhealthy for node in one.eligible or one.in_sync or one.replicas}
    if away := fit.intersection([*found.down, *found.unreachable]):
        return f"start {_names('broker', sorted(away))}"
    return "no replica is known to be complete; unclean.leader.election.enable=true elects one, and may lose records"


def _catch_up(unhealthy: Sequence[UnhealthyPartition], found: ClusterHealth) -> str:
    """Return the remedy that brings the replicas of these partitions in sync."""
    missing = {node for one in unhealthy for node in one.replicas if node not in one.in_sync}
    if away := missing.intersection([*found.down, *found.unreachable]):
        return f"start {_names('broker', sorted(away))}"
    return f"wait, {_nodes('broker', sorted(missing))} catching up"


TROUBLES: dict[str, tuple[str, Callable[[Sequence[UnhealthyPartition], ClusterHealth], str]]] = {
    LEADERLESS: ("no leader, so produce and fetch requests fail", _lead),
    BELOW_MIN: ("fewer replicas in sync than min.insync.replicas, so acks=all is refused", _catch_up),
    UNDER_REPLICATED: ("replicas that are not in sync", _catch_up),
}
RECEIPT_TEXTS = {
    "differs": (
        "a replica's hash tree differs from its leader's ({}): one of the two has altered records; "
        "compare them with a receipt, and move the partition off the broker that is wrong"
    ),
    "changed": "a batch has changed on disk, and gets no receipts ({}): move the partition off that broker",
    "stalled": (
        "a hash tree has stalled, and holds up retention ({}): "
        "start the other replicas, or turn the topic's receipts off and on"
    ),
    "unmatched": (
        "no replica has the batch that a former leader has put into the hash tree ({}): "
        "its records get no receipts; compare them with earlier ones"
    ),
    "broken": "an unclean election has broken receipts ({}): tell their holders that those records are lost",
    "may_be_broken": (
        "an unclean election may have broken receipts ({}): check earlier ones with `rafka receipt --extends`"
    ),
}


def _some(names: Iterable[object]) -> str:
    """Write the first few names, and how many more there are."""
    texts = [str(name) for name in names]
    more = f" and {len(texts) - SHOWN} more" if len(texts) > SHOWN else ""
    return ", ".join(texts[:SHOWN]) + more


def _count(count: int, what: str) -> str:
    return f"{count} {what}{'s' * (count != 1)}"


def _names(what: str, nodes: Collection[int]) -> str:
    return f"{what}{'s' * (len(nodes) != 1)} {_some(nodes)}"


def _nodes(what: str, nodes: Collection[int]) -> str:
    return f"{_names(what, nodes)} {'is' if len(nodes) == 1 else 'are'}"
