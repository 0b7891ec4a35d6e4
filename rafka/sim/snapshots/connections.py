"""Translates the server's connections in a migrated snapshot: their ids, pause reasons and charges for memory."""

from typing import Any

from rafka.net.connection import MUTED, NO_ROOM_FOR_REQUEST, TOO_MANY_REQUESTS
from rafka.net.memory_pool import RequestCharges
from rafka.net.server import Server
from rafka.sim.snapshots.converter import Converter


def renew_connections(converter: Converter) -> None:
    """Translate the state of the server's connections."""
    server = next(new for new in converter.objects.values() if isinstance(new, Server))
    _renew_charges(server.room)
    old_fields = {id(new): old.fields for old, new in converter.objects.items()}
    for conn, connection in server._connections.items():
        flags = old_fields[id(connection)]
        connection.id = conn
        connection.pause_reasons = (
            (TOO_MANY_REQUESTS if flags["is_paused"] else 0)
            | (MUTED if flags.get("is_muted") else 0)
            | (NO_ROOM_FOR_REQUEST if conn in server.room.waiting else 0)
        )


def _renew_charges(room: Any) -> None:
    """Convert the (sequence number, cost) pairs of each connection to `RequestCharges`."""
    ahead_request = room._ahead_until
    for conn, pairs in room.whole.items():
        charges = room.whole[conn] = RequestCharges()
        for request, cost in pairs:
            if (conn, request) == (room._ahead, ahead_request):
                room._ahead_until = charges.received_bytes
            charges.received_bytes += cost
            charges.groups.append((request, 0, charges.received_bytes))
