"""What clients would feel: whether partitions take and give records, according to their leaders. Nothing is written.

A leader that has just been elected refuses for a moment, and every transaction is prepared for a moment. So these are
looked at again, and only what lasts through all PAUSES_MS is reported.
"""

from collections.abc import Sequence

from rafka.client.reports.probes.disks import (
    FullDisk,
    ShortenedLog,
    describe_directories,
    full_disks,
    refused_appends,
    shortened_logs,
)
from rafka.client.reports.probes.leaders import UnservedPartition, log_ends, partitions_of, still_unserved
from rafka.client.reports.probes.prober import BrokerProber
from rafka.client.reports.probes.transactions import ending_transactions, hanging_below
from rafka.client.reports.transactions import ActiveProducer, TransactionDescription
from rafka.client.script import Sleep, Steps
from rafka.core.api.metadata_response import MetadataResponseTopic
from rafka.core.shape import value

PAUSES_MS = (50, 150, 400, 800, 1_600)


@value
class ServiceFaults:
    """stuck: transactions that stay prepared; loading: brokers that have not loaded their transactions.

    A shortened log whose loss is final is no fault any more: its partition takes and gives records.
    """

    full_disks: Sequence[FullDisk] = ()
    unserved: Sequence[UnservedPartition] = ()
    stuck: Sequence[TransactionDescription] = ()
    hanging: Sequence[ActiveProducer] = ()
    loading: Sequence[int] = ()
    shortened: Sequence[ShortenedLog] = ()

    def __bool__(self) -> bool:
        if not all(one.is_final for one in self.shortened):
            return True
        return bool(self.full_disks or self.unserved or self.stuck or self.hanging or self.loading)


def service_faults(prober: BrokerProber, topics: Sequence[MetadataResponseTopic]) -> Steps[ServiceFaults]:
    """Probe the brokers. topics: all that the metadata lists."""
    directories = yield from describe_directories(prober, {topic.name or "" for topic in topics})
    ends, unserved = yield from log_ends(prober, partitions_of(topics))
    stuck, loading = yield from ending_transactions(prober)
    for pause_ms in PAUSES_MS:
        if not (unserved or stuck or loading):
            break
        yield Sleep(pause_ms)
        unserved = yield from still_unserved(prober, unserved)
        if stuck or loading:
            ending, still_loading = yield from ending_transactions(prober)
            stuck = {key: one for key, one in ending.items() if key in stuck}
            loading &= still_loading
    for place, node, reason in refused_appends(directories):
        if prober.topology.leader(*place) == node:
            unserved[place] = UnservedPartition(*place, node, reason)
    return ServiceFaults(
        full_disks=full_disks(directories),
        unserved=[unserved[place] for place in sorted(unserved)],
        stuck=sorted(stuck.values(), key=lambda one: one.transactional_id),
        hanging=(yield from hanging_below(prober, ends)),
        loading=sorted(loading),
        shortened=shortened_logs(directories, topics),
    )
