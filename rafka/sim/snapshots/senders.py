"""Moves the requests to other nodes that a released snapshot has in flight into today's owners.

A token identifies a request, and its `Asker` is the object that gets the response. In the releases, each sender was
the `Asker` of its own requests, and kept a table from tokens to subjects, which say what each request is about.
Today the `Asker` belongs to an owner within the sender: a `RequestGroup` for several concurrent requests, or a
`RetriedRequest` for one that is repeated until it succeeds.
"""

from collections.abc import Callable, Mapping
from typing import Any

from rafka.core.events import PeerEvent
from rafka.core.machine import Asker
from rafka.core.node.backup.chain import ChainWriter
from rafka.core.node.backup.chain_segments import ChainSegments
from rafka.core.node.backup.round import Round
from rafka.core.node.mirrors.fetcher import EARLIEST, LATEST, _RangeLookup
from rafka.core.node.mirrors.reports import FactReporter
from rafka.core.node.mirrors.rounds import Rounds
from rafka.core.node.mirrors.source import SourceCluster
from rafka.core.node.node import Node
from rafka.core.node.request_group import RequestGroup
from rafka.core.node.retried_request import RetriedRequest
from rafka.core.node.tenants.meter import UsageMeter
from rafka.core.node.tiering.client import ExtentClient
from rafka.core.node.topic_writer import TopicWriter
from rafka.core.types import Now, Token
from rafka.sim.snapshots.converter import Converter

_OnAnswer = Callable[[Any, PeerEvent, Now], None]


def renew_senders(converter: Converter, node: Node) -> None:
    """Give each sender its owner, and direct the outcomes of its requests to that owner."""
    local_requests = node.context.brokers._open
    tokens_by_sender: dict[int, list[Token]] = {}
    senders = node.out.askers | {token: sender for token, (sender, _) in local_requests.items()}
    for token, sender in senders.items():
        tokens_by_sender.setdefault(id(sender), []).append(token)
    for old, new in list(converter.objects.items()):
        tokens = tokens_by_sender.get(id(new), [])
        for token, asker in _new_askers(new, old.fields, tokens, converter).items():
            if token in local_requests:
                local_requests[token] = asker, local_requests[token][1]
            else:
                node.out.askers[token] = asker


def _new_askers(
    sender: object, old: dict[str, Any], tokens: list[Token], converter: Converter
) -> dict[Token, Asker]:
    """Return the new `Asker` for the `tokens` that a sender has in flight. `old` has its fields in the snapshot."""

    def regroup(
        group: RequestGroup[Any], subjects: Mapping[Any, object], on_answer: _OnAnswer
    ) -> dict[Token, Asker]:
        """Register an old table's requests with `group`. The responses to the sender's other tokens are ignored."""
        askers = {
            token: group.expect(converter.convert(subject), on_answer) for token, subject in subjects.items()
        }
        for token in tokens:
            if token not in askers:  # the sender had given this request up
                abandoned: RequestGroup[Any] = RequestGroup()
                askers[token] = abandoned.expect(None, on_answer)
                abandoned.cancel_all()
        return askers

    match sender:
        case TopicWriter() | FactReporter():
            sender.__attrs_post_init__()
            _restore_failures(sender._request, old)
            return {token: sender._request.begin() for token in tokens}
        case ExtentClient():
            sender.__attrs_post_init__()
            _restore_failures(sender._shard, old)
            askers = regroup(sender._in_flight, old["_sent"], sender._call_answered)
            if old["_creation"] is not None:
                askers[old["_creation"]] = sender._shard.begin()
            return askers
        case UsageMeter():
            return regroup(sender._requests, old["_polls"], sender._answered)
        case ChainWriter():
            sender._copies = RequestGroup()
            return regroup(sender._copies, old["_asked"], sender._answered)
        case Round() | Rounds() | ChainSegments():
            sender._requests = RequestGroup()
            if isinstance(sender, ChainSegments):
                active: dict[Any, Any] = sender._active
                sender._active = {key: began_at for key, (_, began_at) in active.items()}
            return regroup(sender._requests, old["_asked"], sender._answered)
        case _RangeLookup():
            # The old `_found` maps the tokens of the two offset queries to their results; None means unanswered.
            timestamps = {}
            for timestamp, (token, offset) in zip((EARLIEST, LATEST), old["_found"].items(), strict=True):
                if offset is None:
                    timestamps[token] = timestamp
                elif offset >= 0:
                    sender._offsets[timestamp] = offset
            return regroup(sender._requests, timestamps, sender._answered)
        case SourceCluster() if old["_successor"] is not None:
            token, address = old["_successor"]
            return {token: sender._rotation.expect(address, sender._successor_answered)}
        case _:
            return {}


def _restore_failures(request: RetriedRequest, old: dict[str, Any]) -> None:
    request._failures = old.get("_failures", 0)
    request._warn_at = old.get("_warn_at", 0)
    request.is_stopped = old.get("_is_stopped", False)
