"""Rate-limits warnings about misbehaving clients.

A client that speaks another protocol may reconnect ten times a second indefinitely. So each distinct warning about
an address is logged once a minute, and by default at most `LINES_MAX` distinct warnings are. The first line of the
next minute says how many were suppressed.
"""

from rafka.core.effects import Note
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs

PERIOD_NS = 60_000_000_000
LINES_MAX = 5
ADDRESSES_MAX = 1000


@mutable
class _Period:
    """The warnings about one address in the current minute."""

    until: MonoNs
    lines: dict[str, None] = field(factory=dict)
    left_out: int = 0
    """The number of warnings that were suppressed."""


@mutable
class ClientWarnings:
    """Decides which warnings about clients are logged, by remembering those of the last minute for each address."""

    _said: dict[str, _Period] = field(factory=dict)

    def of(
        self, peer: str, name: str, now: MonoNs, lines_max: int = LINES_MAX, /, **fields: object
    ) -> list[Note]:
        """Return the note to log about a peer, "host:port" or "host"; no note if it is suppressed."""
        address = peer.rpartition(":")[0] or peer
        period = self._said.get(address)
        left_out = 0
        if period is None or period.until <= now:
            left_out = period.left_out if period is not None else 0
            self._said.pop(address, None)
            if len(self._said) >= ADDRESSES_MAX:
                del self._said[next(iter(self._said))]
            period = self._said[address] = _Period(MonoNs(now + PERIOD_NS))
        line = f"{name} {fields}"
        if line in period.lines or len(period.lines) >= lines_max:
            period.left_out += 1
            return []
        period.lines[line] = None
        if left_out:
            fields["left_out"] = left_out
        return [Note("warning", name, {"peer": peer, **fields})]
