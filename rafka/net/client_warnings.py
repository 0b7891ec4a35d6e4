"""Rate-limits warnings about misbehaving clients.

A client that speaks another protocol may reconnect ten times a second indefinitely. Each warning about an address is
logged once a minute, and by default at most `LINES_MAX` different ones. The next period's first line counts the
suppressed ones.
"""

from rafka.core.effects import Note
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs

PERIOD_NS = 60_000_000_000
LINES_MAX = 5
ADDRESSES_MAX = 1000


@mutable
class _Period:
    until: MonoNs
    lines: dict[str, None] = field(factory=dict)
    left_out: int = 0


@mutable
class ClientWarnings:
    """The warnings of the last minute, by address."""

    _said: dict[str, _Period] = field(factory=dict)

    def of(
        self, peer: str, name: str, now: MonoNs, lines_max: int = LINES_MAX, /, **fields: object
    ) -> list[Note]:
        """Return the note to log about a peer, "host:port" or "host"; no note if it is suppressed."""
        address = peer.rpartition(":")[0] or peer
        said = self._said.get(address)
        left_out = 0
        if said is None or said.until <= now:
            left_out = said.left_out if said is not None else 0
            self._said.pop(address, None)
            if len(self._said) >= ADDRESSES_MAX:
                del self._said[next(iter(self._said))]
            said = self._said[address] = _Period(MonoNs(now + PERIOD_NS))
        line = f"{name} {fields}"
        if line in said.lines or len(said.lines) >= lines_max:
            said.left_out += 1
            return []
        said.lines[line] = None
        if left_out:
            fields["left_out"] = left_out
        return [Note("warning", name, {"peer": peer, **fields})]
