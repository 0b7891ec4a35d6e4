"""Translates the plain produces of a released snapshot, which had one batch each, and waited with a timer for each
cohort.
"""

from typing import Any

from rafka.core.node.datapath.produce_waiters import Arrivals, Cohort, ProduceWaiters
from rafka.core.node.node import Node
from rafka.core.plain_produce import PlainProduce
from rafka.net.kafka.plain_produce import PrefixCache, ProduceTemplate
from rafka.net.native.append_scanner import AppendTarget
from rafka.net.native.shared_batches import UnbatchedProduce
from rafka.sim.snapshots.converter import Converter


def renew_produces(converter: Converter, node: Node) -> None:
    """Translate all that the converter has met."""
    waiters = ProduceWaiters(node.out, node.purgatory, node.partitions.history, node.produces.reply_in_full)
    node.produces.fast_path.waiters = waiters
    # Earlier releases listed the partitions that were to be flushed, and not their logs.
    node.partitions._unflushed = {partition.log: None for partition in node.partitions if partition.log.queue}
    cohorts = []
    for old, new in list(converter.objects.items()):
        match new:
            case PlainProduce():
                _renew_produce(new, old.fields, converter)
            case AppendTarget():
                object.__setattr__(new, "index", old.fields["head"].fields["index"])
            case ProduceTemplate():
                ProduceTemplate.__init__(new, new.head)
            case PrefixCache():
                new._forms.clear()  # these prefixes end with a partition's index
            case Cohort():
                cohorts.append((new, old.fields["ticket"]))
            case _:
                pass
    for cohort, ticket in cohorts:
        is_parked = ticket in node.purgatory._parked
        arrivals = cohort.arrivals = Arrivals(waiters)
        cohort.is_done, cohort.end_offset, cohort.write = False, -1, None
        for produce in cohort.members:
            produce.missing = int(is_parked)
        if is_parked:
            arrivals.ticket, arrivals.cohorts = ticket, [cohort]
            arrivals.produces, arrivals.unanswered = list(cohort.members), len(cohort.members)
            node.purgatory._parked[ticket] = arrivals, waiters._timed_out


def _renew_produce(produce: PlainProduce, old: dict[str, Any], converter: Converter) -> None:
    index = old["head"].fields["index"]
    if isinstance(produce, UnbatchedProduce):
        produce.index = index
    produce.batches = [(index, converter.convert(old["records"]))] if "records" in old else []
    offset, append_time_ms, start = (
        old.get(name, -1) for name in ("base_offset", "log_append_time_ms", "log_start_offset")
    )
    produce.results, produce.missing = [(index, offset, append_time_ms, start)], 0
