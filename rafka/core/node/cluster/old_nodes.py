"""Notices running nodes from before the previous release, which this release cannot work with.

A registration proves nothing: after a stop of the whole cluster, the metadata still has every node's old one. Only a
node's own request counts, or its answer to the ApiVersions request that each such registration gets.

    the cluster is still on the old release    this node stops, and the cluster goes on as before
    the cluster has been upgraded              the controller refuses the old node, and this node logs why

A broker stops when its registration is refused. An old controller keeps its vote until an operator stops it.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import Outbox
from rafka.core.metadata.features import (
    PREVIOUS_RELEASE,
    Range,
    is_too_old,
    release_of,
    release_text,
    supported_in,
    too_old_text,
    versions_request,
)
from rafka.core.metadata.image import BrokerImage, ControllerImage, Image
from rafka.core.metadata.nodes.releases import previous_release, release_level
from rafka.core.node import channels
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.shape import field, mutable
from rafka.core.time_units import SECOND
from rafka.core.types import MonoNs, Now, Token, Uuid

RETRY_NS: Final = 2 * SECOND
Registration = BrokerImage | ControllerImage


@mutable(repr=False)
class OldNodes:
    """One node's watch for older nodes. It also logs an upgrade that is not finalized."""

    out: Outbox
    quorum: RaftManager
    inter_broker: str | None
    """The name of the inter-broker listener; None on a node that is only a controller, which may not reach it."""
    fatal_error: str | None = None
    """Why this node must stop, in one sentence; None if it need not."""
    _checked_offset: int | None = None
    """The metadata offset of the last look at the registrations; None until the image is current."""
    _began_among_old: bool = False
    """Whether the first look found old registrations."""
    _has_noted_upgrade: bool = False
    _probed: set[Uuid] = field(factory=set)
    """The incarnations that need no further probe."""
    _asked: dict[Token, Registration] = field(factory=dict)

    @property
    def _is_cluster_old(self) -> bool:
        return self._began_among_old and release_level(self.quorum.image) < PREVIOUS_RELEASE

    def tick(self, now: Now) -> None:
        """Look at the registrations if the metadata has changed. Called in each full turn."""
        image = self.quorum.image
        if image.offset == self._checked_offset or not self.quorum.is_current:
            return
        if self._checked_offset is None:
            self._began_among_old = bool(_old_registrations(image))
        self._checked_offset = image.offset
        self._probe(now)
        if not self._has_noted_upgrade and previous_release(image):
            self._has_noted_upgrade = True
            previous, advice = release_text(PREVIOUS_RELEASE), "run `rafka upgrade check`"
            self.out.note("info", "upgrade not finalized", previous=previous, hint=advice)

    def _probe(self, _now: Now) -> None:
        for node in self.quorum.image.node_fact("old registrations", _old_registrations):
            if node.incarnation_id in self._probed or not node.endpoints:
                continue
            if isinstance(node, ControllerImage):
                channel, address = channels.CONTROLLER_RELEASE, self.quorum.address_of(node.node_id)
                address = address or (node.endpoints[0].host, node.endpoints[0].port)
            elif self.inter_broker is not None:
                channel, address = channels.BROKER_RELEASE, node.address(self.inter_broker)
            else:
                continue  # its heartbeats reach the active controller
            assert address is not None
            self._probed.add(node.incarnation_id)
            self._asked[channel.send(self.out, self, address, versions_request())] = node

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take the result of a probe. In a cluster that has not been upgraded, a silent node is asked again."""
        node = self._asked.pop(event.token)
        if isinstance(event, Answered) and isinstance(event.body, ApiVersionsResponse):
            self.heard(node.node_id, supported_in(event.body))
        elif self._is_cluster_old:
            self._probed.discard(node.incarnation_id)
            self.out.alarms.set(self._probe, MonoNs(now.mono + RETRY_NS))

    def heard(self, node_id: int, features: Mapping[str, Range]) -> None:
        """Take the features of a node that is known to run."""
        if not is_too_old(features):
            return
        reason = too_old_text(f"node {node_id}", release_of(features))
        if self._is_cluster_old:
            self.fatal_error = reason
        else:
            self.out.note_distinct("error", "node too old", node=node_id, reason=reason)


def _old_registrations(image: Image) -> list[Registration]:
    nodes: list[Registration] = [*image.controllers.values(), *image.brokers.values()]
    return [node for node in nodes if node.node_id != image.node_id and is_too_old(node.features)]
