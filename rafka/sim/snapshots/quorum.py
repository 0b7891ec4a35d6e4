"""Completes the parts of `RaftManager` and `ControllerRuntime`, which the releases had as single objects."""

from rafka.core.node.controller.boot_records import BootStage
from rafka.core.node.node import Node
from rafka.sim.snapshots.converter import Converter


def connect_quorum(node: Node) -> None:
    """Give the manager's parts the recorded replica, and let the transport receive the outstanding responses."""
    quorum = node.quorum
    quorum.transport.raft = quorum.raft
    quorum.snapshotter.raft = quorum.raft
    quorum.snapshotter.files = quorum.files
    for token in quorum.transport._outbound:
        node.out.askers[token] = quorum.transport


def restore_boot_stage(converter: Converter, node: Node) -> None:
    """Derive the stage of the start-up records from the flag that the releases had."""
    (recorded,) = (old for old, new in converter.objects.items() if new is node.control)
    boot = node.control._boot_records
    if boot._decision is not None and boot._decision.records:
        boot.stage = BootStage.WAITING if recorded.fields["_is_booting"] else BootStage.PROPOSED
