"""Gives the fetches and fetch sessions of a released snapshot their entries. None of them is idle at first."""

from typing import Any

from rafka.core.node.datapath.delayed_fetch import DelayedFetch
from rafka.core.node.datapath.fetch import FetchHandler
from rafka.core.replication.fetch_session import SessionEntry, _Session
from rafka.core.replication.partition import Partition
from rafka.sim.snapshots.converter import Converter


def renew_fetches(converter: Converter, handler: FetchHandler) -> None:
    """Translate all that the converter has met. A divided attempt begins again."""
    for old, new in list(converter.objects.items()):
        match new:
            case Partition():
                new.watchers = None
            case _Session():
                for key, entry in list(new.partitions.items()):
                    entry.key = key
                    new.add(entry)
            case DelayedFetch():
                context = new.context
                wanted: Any = context.own
                context.own = [SessionEntry(key, fetch_partition) for key, fetch_partition in wanted.items()]
                context.ticket, context.is_follower = new.ticket, new.replica_id >= 0
                context._waits_in = converter.convert(old.fields["waits_in"])
            case _:
                pass
    for fetch, attempt in handler._divided.items():
        attempt.entries = fetch.context.own
