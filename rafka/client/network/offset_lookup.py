"""Offset look-ups of a long-lived client: they wait for cached metadata, and refresh it after an error."""

from collections.abc import Iterable, Mapping

from rafka.client.errors import AuthenticationFailed, ClientError, check, is_retriable
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import OffsetAndTimestamp, TopicPartition, ask_leaders
from rafka.client.script import Sleep, Steps, persist
from rafka.core.backoff import Backoff

BACKOFF_MS = Backoff(4, 250)
"""The first and the longest interval of polling for metadata."""


def await_metadata(cluster: NetworkClient, names: Iterable[str]) -> Steps[None]:
    """Wait for the metadata of topics. Raises BrokerError if a fresh response has an error for one."""
    wanted = list(dict.fromkeys(names))
    newly_tracked = cluster.track(wanted)
    version_at_start, earlier_error = cluster.topology.version, cluster.metadata_error
    missing = wanted
    polls = 0
    try:
        while True:
            topics = cluster.topology.topics
            missing = [name for name in wanted if name not in topics or topics[name].error]
            if not missing:
                return
            error = cluster.metadata_error
            if isinstance(error, AuthenticationFailed) and error is not earlier_error:
                raise error
            if polls == 0:
                cluster.refresh()  # a cached error may be out of date
            for name in missing:
                if name in topics and cluster.topology.version > version_at_start:
                    check(topics[name].error, name)
            yield Sleep(BACKOFF_MS.pause(polls))
            polls += 1
    finally:
        for name in missing:
            if name in newly_tracked:
                cluster.untrack(name)  # stop polling for a missing topic


def list_offsets(
    cluster: NetworkClient, wanted: Mapping[TopicPartition, int], isolation: int = 0
) -> Steps[dict[TopicPartition, OffsetAndTimestamp]]:
    """Look up offsets by time, ms, EARLIEST or LATEST; repeated until each partition's leader has answered."""
    offsets: dict[TopicPartition, OffsetAndTimestamp] = {}

    def ask_for_the_rest() -> Steps[None]:
        rest = {partition: time for partition, time in wanted.items() if partition not in offsets}
        reported, errors = yield from _ask_leaders(cluster, rest, isolation)
        offsets.update(reported)
        if errors:
            raise errors[0]

    yield from persist(ask_for_the_rest)
    return offsets


def try_list_offsets(
    cluster: NetworkClient, wanted: Mapping[TopicPartition, int], isolation: int = 0
) -> Steps[dict[TopicPartition, OffsetAndTimestamp]]:
    """Look up offsets in one attempt. Partitions without an available leader are left out."""
    reported, errors = yield from _ask_leaders(cluster, wanted, isolation)
    for error in errors:
        if not is_retriable(error):
            raise error
    return reported


def _ask_leaders(
    cluster: NetworkClient, wanted: Mapping[TopicPartition, int], isolation: int = 0
) -> Steps[tuple[dict[TopicPartition, OffsetAndTimestamp], list[ClientError]]]:
    yield from await_metadata(cluster, [partition.topic for partition in wanted])
    offsets, errors = yield from ask_leaders(cluster.topology, wanted, isolation)
    if errors:
        cluster.refresh()
    return offsets, errors
