"""Native appends in mid-flight. It runs under cd8a2fb and today's version; as a script it prints a snapshot."""

import sys
from collections import deque

from rafka.core.events import Received
from rafka.core.recording.frozen import freeze
from tests.core.node.world import WALL_MS
from tests.net.native.world import NativeWorld

ANSWERS = {
    f'a append t/0 SEQUENCE 7 0 0 (VALUE "first" TIME {WALL_MS})': "OK APPENDED",
    f'b append t/0 SEQUENCE 7 0 0 (VALUE "other" TIME {WALL_MS})': "NO SEQUENCE",
    'c append t/0 AT 9 "late"': "NO CONFLICT",
}


def hold_back(backlog, conn):
    """Give a connection an empty queue in the backlog, so that its next request waits there."""
    queue_class = sys.modules[type(backlog).__module__]._Queue
    is_released = hasattr(queue_class, "results")
    backlog.queues[conn] = queue_class(deque(), None, []) if is_released else queue_class(deque())


def begin():
    """Return a world and its clients. A batch and its false repeat await the disk, and a condition its validation."""
    world = NativeWorld()
    world.create("t")
    clients = [world.dial() for _ in ANSWERS]
    backlog = world.node.produces.backlog
    hold_back(backlog, clients[2].conn)
    for client, line in zip(clients, ANSWERS, strict=True):
        world.server.handle(Received(client.conn, memoryview(f"{line}\r\n".encode())), world.now)
    assert len(backlog.queues[clients[2].conn].requests) == 1
    assert len(world.node.partitions.find("t", 0).acks) == 2
    backlog._schedule()
    return world, clients


if __name__ == "__main__":
    world, _ = begin()
    sys.stdout.buffer.write(freeze(world.server, world.chance))
