"""Rate-limits warnings about misbehaving clients.

A client that speaks another protocol may reconnect ten times a second indefinitely. So each distinct warning about
an address is logged once a minute, and by default at most `LINES_MAX` distinct warnings are. The first line of the
next minute says how many were suppressed.
"""

from rafka.core.effects import Note
from rafka.core.note_limit import LineAllowance
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs

LINES_MAX = 5
ADDRESSES_MAX = 1000


@mutable
class ClientWarnings:
    """Decides which warnings about clients are logged, by remembering those of the last minute for each address."""

    _said: dict[str, LineAllowance] = field(factory=dict)

    def of(
        self, peer: str, name: str, now: MonoNs, lines_max: int = LINES_MAX, /, **fields: object
    ) -> list[Note]:
        """Return the note to log about a peer, "host:port" or "host"; no note if it is suppressed."""
        address = peer.rpartition(":")[0] or peer
        allowance = self._said.get(address) or LineAllowance()
        if allowance.until <= now:  # the addresses are kept in the order of their periods
            self._said.pop(address, None)
            if len(self._said) >= ADDRESSES_MAX:
                del self._said[next(iter(self._said))]
            self._said[address] = allowance
        left_out = allowance.renew(now)
        if not allowance.admit(lines_max, f"{name} {fields}"):
            return []
        if left_out:
            fields["left_out"] = left_out
        return [Note("warning", name, {"peer": peer, **fields})]
