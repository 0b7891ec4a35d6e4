"""Gives the connections of a migrated snapshot their ids, and the pause reasons for which the releases had flags."""

from rafka.net.connection import MUTED, NO_ROOM_FOR_REQUEST, TOO_MANY_REQUESTS
from rafka.net.server import Server
from rafka.sim.snapshots.converter import Converter


def renew_connections(converter: Converter) -> None:
    """Translate the state of the server's connections."""
    server = next(new for new in converter.objects.values() if isinstance(new, Server))
    old_fields = {id(new): old.fields for old, new in converter.objects.items()}
    for conn, connection in server._connections.items():
        flags = old_fields[id(connection)]
        connection.id = conn
        connection.pause_reasons = (
            (TOO_MANY_REQUESTS if flags["is_paused"] else 0)
            | (MUTED if flags.get("is_muted") else 0)
            | (NO_ROOM_FOR_REQUEST if conn in server.room.waiting else 0)
        )
