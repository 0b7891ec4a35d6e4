"""Translates the fetches and fetch sessions of a released snapshot."""

from typing import Any

from rafka.core.node.datapath.delayed_fetch import DelayedFetch, FetchState
from rafka.core.node.datapath.fetch import FetchHandler
from rafka.core.node.datapath.fetch_entries import find_partition
from rafka.core.replication.fetch_context import FetchSession, SessionEntry
from rafka.core.replication.partition import Partition
from rafka.sim.snapshots.converter import Converter


def renew_fetches(converter: Converter, handler: FetchHandler) -> None:
    """Give the fetches and sessions of 0.1.0 their entries, none of them idle. A divided attempt begins again."""
    for new in list(converter.objects.values()):
        match new:
            case FetchSession():
                for key, entry in list(new.partitions.items()):
                    entry.key = key
                    new.add(entry)
            case DelayedFetch():
                context = new.context
                wanted: Any = context.own
                context.own = [SessionEntry(key, fetch_partition) for key, fetch_partition in wanted.items()]
                context.ticket, context.is_follower = new.ticket, new.replica_id >= 0
            case _:
                pass
    for fetch, attempt in handler._divided.items():
        attempt.entries = fetch.context.own


def connect_fetches(converter: Converter, handler: FetchHandler) -> None:
    """Share the handler's recorded state with its responder, and derive what fetches now compute when they begin."""
    responder = handler._responder
    responder.errors = handler.errors
    responder.repeats = handler.repeats
    responder.throttle = handler._reader.throttle
    for new in converter.objects.values():
        if isinstance(new, DelayedFetch):
            new.seeks_replica = handler.nearest is not None and bool(new.request.rack_id)
            new.state = _state_of(new, handler)
    handler._marked = {ticket: None for ticket in handler._marked if handler.purgatory.find(ticket)}
    _renew_readers(converter, handler)
    for fetch, attempt in handler._divided.items():
        attempt.limit_bytes = min(max(fetch.request.max_bytes, 0), handler.bytes_max)


def _state_of(fetch: DelayedFetch, handler: FetchHandler) -> FetchState:
    """Derive the state of a fetch from the tables that have it."""
    if fetch not in handler._of_conn.get(fetch.conn, ()):
        return FetchState.ENDED
    if fetch in handler._divided:
        return FetchState.DIVIDED
    if not fetch.ticket:
        return FetchState.LOOKING_UP
    if fetch.ticket in handler._wide.tickets():
        return FetchState.PACED
    return FetchState.MARKED if fetch.ticket in handler._marked else FetchState.PARKED


def _renew_readers(converter: Converter, handler: FetchHandler) -> None:
    """Make all entries awake, and those of sessions and of parked fetches the readers of their partitions."""
    objects = converter.objects.values()
    for new in objects:
        if isinstance(new, Partition):
            new.readers = []
    for new in objects:
        if isinstance(new, FetchSession) and handler.sessions._sessions.get(new.session_id) is new:
            new.woken = list(new.partitions.values())
            for entry in new.woken:
                entry.is_listed = True
                find_partition(handler.partitions, entry, None)
        elif isinstance(new, DelayedFetch) and new.ticket:
            for entry in new.context.own:
                if (partition := handler.partitions.by_key(*entry.key)) is not None:
                    entry.join(partition)
                    entry.own_fetch = new.context
