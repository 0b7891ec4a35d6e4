"""Connects the objects of a migrated snapshot to the node's scheduler, which the releases lacked."""

from rafka.core.node.datapath.delayed_fetch import DelayedFetch
from rafka.core.node.node import Node
from rafka.core.node.script_pool import ScriptPool
from rafka.core.scheduler import UNLIMITED
from rafka.core.sweep import Sweep
from rafka.net.connection import Connection
from rafka.net.request_queue import RequestQueue
from rafka.sim.snapshots.converter import Converter


def connect_scheduler(converter: Converter, node: Node) -> None:
    """Give all work one account, and let nothing wait, as in the recording."""
    scheduler = node.out.scheduler
    scheduler.budget_ns = UNLIMITED
    account = scheduler.task("migrated")
    for new in converter.objects.values():
        if isinstance(new, Connection):
            new.queue = RequestQueue(node, account, may_delay=False)
        elif isinstance(new, DelayedFetch):
            new.account = account
        elif isinstance(new, Sweep):
            new.out, new.task = node.out, "migrated"
        elif isinstance(new, ScriptPool):
            new._waiting = {}  # a snapshot has no scripts
