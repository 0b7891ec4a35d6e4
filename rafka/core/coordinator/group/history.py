"""Logs why groups rebalance and lose members, and remembers each group's last rebalances for the describe requests.

The history is kept in memory only, so it begins anew when a group's coordinator moves or restarts. A rebalance is
recorded when it is decided, even if its records are never committed.
"""

from typing import Any, Final, Protocol

from rafka.core.machine import Outbox
from rafka.core.note_limit import LimitedNote, clipped
from rafka.core.shape import field, mutable, value
from rafka.core.types import Now

REBALANCES_MAX: Final = 10
"""The number of rebalances that are kept for one group."""
GROUPS_MAX: Final = 200
"""The number of groups of one shard that have a history. The group that rebalanced longest ago loses its history."""

# The reasons that several types of group share.
JOINED: Final = "a new member joined"
LEFT: Final = "the member left, or an administrator removed it"
RESUBSCRIBED: Final = "the member changed its subscription"
REPLACED: Final = "a new instance of the static member took its place"
ID_REUSED: Final = "a static member took over its member id"
TOPICS_CHANGED: Final = "the subscribed topics or their partitions changed"
NOT_REJOINED: Final = "the member did not rejoin within its rebalance timeout (max.poll.interval.ms)"
NOT_SYNCED: Final = (
    "the member did not fetch its assignment within its rebalance timeout (max.poll.interval.ms)"
)
NOT_REVOKED: Final = (
    "the member did not give up partitions within its rebalance timeout (max.poll.interval.ms)"
)


def session_expired(timeout_ms: int) -> str:
    """Return the reason for removing a silent member."""
    return f"the member sent no heartbeat within its session timeout of {timeout_ms} ms"


class MemberClient(Protocol):
    """The part of a member that is the same in all types of group."""

    client_id: str
    client_host: str


@value
class Cause:
    """Why a group rebalances or loses a member. The member's fields are empty if no single member is the cause."""

    reason: str
    member_id: str = ""
    client_id: str = ""
    host: str = ""
    client_reason: str = ""
    """The client's own explanation, from its JoinGroup or LeaveGroup request (KIP-800)."""

    def log_fields(self) -> dict[str, object]:
        """Return the fields that are not empty."""
        fields = {
            "reason": self.reason,
            "client_reason": self.client_reason,
            "member": self.member_id,
            "client_id": self.client_id,
            "host": self.host,
        }
        return {key: text for key, text in fields.items() if text}


def caused_by(member_id: str, member: MemberClient, reason: str, client_reason: str | None = None) -> Cause:
    """Return a cause that names a member. The texts that its client has chosen are bounded."""
    host = member.client_host.lstrip("/")
    return Cause(reason, clipped(member_id), clipped(member.client_id), host, clipped(client_reason or ""))


@value
class RecordedRebalance:
    """The beginning of one rebalance."""

    time_ms: int
    epoch: int
    """The generation or group epoch to which the rebalance leads."""
    cause: Cause


@mutable(repr=False)
class GroupHistory:
    """The recent rebalances of one shard's groups, of all types."""

    out: Outbox = field(factory=Outbox)
    _rebalances: dict[str, list[RecordedRebalance]] = field(factory=dict)
    """By group id, oldest first. The groups are in the order of their last rebalances."""

    def rebalancing(self, group_id: str, group_type: str, epoch: int, cause: Cause, now: Now) -> None:
        """Log and remember that a rebalance towards a generation or group epoch begins."""
        rebalances = self._rebalances.pop(group_id, [])
        rebalances.append(RecordedRebalance(now.wall, epoch, cause))
        self._rebalances[group_id] = rebalances[-REBALANCES_MAX:]
        if len(self._rebalances) > GROUPS_MAX:
            del self._rebalances[next(iter(self._rebalances))]
        self._log(
            "group rebalancing", group_id, {"type": group_type, "epoch": epoch, **cause.log_fields()}, now
        )

    def stable(self, group_id: str, generation: int, member_count: int, now: Now) -> None:
        """Log that a classic group has finished a rebalance, during which none of its members could commit."""
        self._log("group stable", group_id, {"epoch": generation, "members": member_count}, now)

    def member_removed(self, group_id: str, cause: Cause, now: Now) -> None:
        """Log that the member which `cause` names is no longer in its group."""
        self._log("member removed", group_id, cause.log_fields(), now)

    def forget(self, group_id: str) -> None:
        """Drop the history of a group that no longer exists."""
        self._rebalances.pop(group_id, None)

    def add_to(self, response: Any) -> None:
        """Add the rebalances to the groups in the response to any of the four describe requests."""
        for group in response.groups:
            if group.error_code:
                continue
            # Each response has its own class for the rows, which its table of fields names.
            row_class = next(struct for name, _, struct, *_ in group.SCHEMA if name == "rebalances")
            group.rebalances = [
                row_class(
                    time_ms=rebalance.time_ms,
                    epoch=rebalance.epoch,
                    reason=rebalance.cause.reason,
                    client_reason=rebalance.cause.client_reason,
                    member_id=rebalance.cause.member_id,
                    client_id=rebalance.cause.client_id,
                    host=rebalance.cause.host,
                )
                for rebalance in self._rebalances.get(group.group_id, ())
            ]

    def _log(self, name: str, group_id: str, fields: dict[str, object], now: Now) -> None:
        self.out.note_limited(LimitedNote(name, group_id, {"group": group_id, **fields}), now)
