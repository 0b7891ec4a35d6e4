"""Checks whether partitions accept and serve records, by asking their leaders. Nothing is written.

A newly elected leader refuses requests for a moment, and every transaction is in a prepare state for a moment. So
these findings are checked again after each of PAUSES_MS, and only those that last are reported.
"""

from collections.abc import Sequence

from rafka.client.reports.brokers import BrokerStatus
from rafka.client.reports.probes.disks import (
    DamagedLog,
    FullDisk,
    ShortenedLog,
    UnloadedPartition,
    damaged_logs,
    describe_directories,
    full_disks,
    nearly_full_disks,
    refused_appends,
    shortened_logs,
    still_unloaded,
    unloaded_partitions,
)
from rafka.client.reports.probes.hanging_disks import HangingDisk, fenced_directories, hanging_disks
from rafka.client.reports.probes.leaders import UnservedPartition, log_ends, partitions_of, still_unserved
from rafka.client.reports.probes.prober import BrokerProber
from rafka.client.reports.probes.transactions import ending_transactions, hanging_below
from rafka.client.reports.transactions import ActiveProducer, TransactionDescription
from rafka.client.script import Sleep, Steps
from rafka.core.api.metadata_response import MetadataResponseTopic
from rafka.core.replication.refusals import CORRUPT
from rafka.core.shape import value

PAUSES_MS = (50, 150, 400, 800, 1_600)


@value
class ServiceFaults:
    """What keeps clients from writing or reading. It is true if there is any such fault.

    A shortened log whose loss is final is no fault any more, because its partition accepts and serves records.
    """

    full_disks: Sequence[FullDisk] = ()
    unserved: Sequence[UnservedPartition] = ()
    stuck: Sequence[TransactionDescription] = ()
    """The transactions that stay in a prepare state."""
    hanging: Sequence[ActiveProducer] = ()
    loading: Sequence[int] = ()
    """The brokers that have not finished loading their transactions."""
    shortened: Sequence[ShortenedLog] = ()
    damaged: Sequence[DamagedLog] = ()
    unloaded: Sequence[UnloadedPartition] = ()
    nearly_full_disks: Sequence[FullDisk] = ()
    """A warning only. Once a broker refuses producers, its partitions are in `unserved`."""
    hanging_disks: Sequence[HangingDisk] = ()

    def __bool__(self) -> bool:
        if self.hanging_disks or not all(log.is_final for log in self.shortened):
            return True
        if self.unloaded or any(log.damage == CORRUPT for log in self.damaged):
            return True
        return bool(self.full_disks or self.unserved or self.stuck or self.hanging or self.loading)


def service_faults(
    prober: BrokerProber, topics: Sequence[MetadataResponseTopic], brokers: Sequence[BrokerStatus] = ()
) -> Steps[ServiceFaults]:
    """Probe the brokers. `topics` must be all topics that the metadata lists, and `brokers` adds fenced ones."""
    fenced = yield from fenced_directories(prober.topology, brokers)
    directories = yield from describe_directories(prober, {topic.name or "" for topic in topics})
    ends, unserved = yield from log_ends(prober, partitions_of(topics))
    stuck, loading = yield from ending_transactions(prober)
    unloaded = unloaded_partitions(directories)
    for pause_ms in PAUSES_MS:
        if not (unserved or stuck or loading or unloaded):
            break
        yield Sleep(pause_ms)
        unserved = yield from still_unserved(prober, unserved)
        unloaded = yield from still_unloaded(prober, unloaded)
        if stuck or loading:
            ending, still_loading = yield from ending_transactions(prober)
            stuck = {key: transaction for key, transaction in ending.items() if key in stuck}
            loading &= still_loading
    for partition, node, reason in refused_appends(directories):
        if prober.topology.leader(*partition) == node:
            unserved[partition] = UnservedPartition(*partition, node, reason)
    return ServiceFaults(
        full_disks=full_disks(directories),
        nearly_full_disks=nearly_full_disks(directories),
        unserved=[unserved[partition] for partition in sorted(unserved)],
        stuck=sorted(stuck.values(), key=lambda transaction: transaction.transactional_id),
        hanging=(yield from hanging_below(prober, ends)),
        loading=sorted(loading),
        shortened=shortened_logs(directories, topics),
        damaged=damaged_logs(directories),
        unloaded=unloaded,
        hanging_disks=hanging_disks({**directories, **fenced}),
    )
