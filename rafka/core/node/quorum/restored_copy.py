"""A data directory that is a restored copy, until the metadata has skipped the numbers of the original.

A lone broker appends the records of `restore_records.py` at its start (`restart/epochs.py`). In a cluster a controller
on a copy appends them before its first decision. Any other node only waits for its own registration: the controller
that accepted it has appended them, or it is no copy, and then only this node went back and the metadata lost nothing.

Copies that were taken while all nodes were stopped agree on each broker's last epoch. A broker whose clean shutdown
names another is refused, so that an old copy does not lead and make the newer ones cut their logs, unless it made that
last registration and stopped before the answer. An operator who has no better copies deletes that file, and the broker
then counts as crashed.
"""

from typing import Final

from rafka.core.effects import Unlink
from rafka.core.machine import Outbox
from rafka.core.message import Message
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.shape import field, mutable
from rafka.core.types import File, Now, Uuid

RESTORED: Final = File(".restored")
"""An empty file with which a backup or an operator marks a copied data directory."""
NOT_STOPPED: Final = (
    "its directory was not left by a clean stop, so it may be of another time than the metadata"
)
OTHER_TIME: Final = (
    "its copy is {age} than that of the metadata, and is refused: restore copies that were taken while all nodes "
    "were stopped. To accept lost records and torn transactions, stop that node and delete its .kafka_cleanshutdown"
)


@mutable(repr=False)
class RestoredCopy:
    """is_pending: whether the directory has the marker."""

    out: Outbox
    quorum: RaftManager
    is_pending: bool = False
    _age_ms: int = 0
    _doubted: dict[int, Uuid] = field(factory=dict)
    """The last incarnation of each broker that was logged."""

    def measure_age(self, now: Now) -> None:
        """Take the age of the last metadata record, before this node appends any."""
        if self.is_pending:
            self._age_ms = max(self._age_ms, now.wall - self.quorum.dated_ms)

    def records(self, now: Now) -> list[Message]:
        """Return the records that skip the original's numbers."""
        from rafka.core.metadata.topics.extents_home import home_records
        from rafka.core.node.quorum.restore_records import restore_records

        self.measure_age(now)
        return restore_records(self.quorum.image, self._age_ms, now.wall) + home_records(
            self.quorum.image, now
        )

    def finish(self) -> None:
        """Remove the marker."""
        if self.is_pending:
            self.is_pending = False
            self.out.effects.append(Unlink(RESTORED))

    def admits(self, request: object) -> bool:
        """Whether a request is not the registration of a directory from another time. A doubt is logged once."""
        from rafka.core.api.broker_registration_request import BrokerRegistrationRequest

        if not isinstance(request, BrokerRegistrationRequest):
            return True
        image, node_id, stopped_in = self.quorum.image, request.broker_id, request.previous_broker_epoch
        known = image.brokers.get(node_id)
        if (
            known is None
            or known.epoch >= image.restored_offset
            or known.epoch == stopped_in
            or known.incarnation_id == request.incarnation_id
            or (0 <= stopped_in < known.epoch and known.incarnation_id in request.earlier_incarnations)
        ):
            return True
        if self._doubted.get(node_id) != request.incarnation_id:
            self._doubted[node_id] = request.incarnation_id
            if stopped_in < 0:
                self.out.note("warning", "backup may be inconsistent", node=node_id, reason=NOT_STOPPED)
            else:
                reason = OTHER_TIME.format(age="older" if stopped_in < known.epoch else "newer")
                self.out.note("error", "backup is inconsistent", node=node_id, reason=reason)
        return stopped_in < 0
