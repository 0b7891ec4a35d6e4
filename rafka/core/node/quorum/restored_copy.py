"""Handles the first start on a data directory that is a restored copy, which the file `.restored` marks.

Before the cluster serves clients, its metadata must skip the epochs and producer ids that the original cluster may
have handed out after the copy was taken (`restore_records.py`). A single node appends those records at its start
(`restart/epochs.py`). In a cluster, a controller that runs on a copy appends them before its first decision. Any
other node only waits for its own registration. Either the controller that accepted it has appended the records, or
that controller does not run on a copy, in which case the metadata has lost nothing.

Copies that were taken while all nodes were stopped agree on each broker's last epoch. A broker whose clean shutdown
file names another epoch is refused, so that an old copy does not become leader and make newer copies truncate their
logs. The exception is a broker that sent that last registration itself and stopped before the response. An operator
who has no better copies deletes the clean shutdown file, and the broker then counts as crashed.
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
    """The work that remains to be done because a node's data directory is a restored copy."""

    out: Outbox
    quorum: RaftManager
    is_pending: bool = False
    """Whether the directory has the marker file."""
    _age_ms: int = 0
    _doubted: dict[int, Uuid] = field(factory=dict)
    """The last incarnation of each broker for which an inconsistent copy was logged."""

    def measure_age(self, now: Now) -> None:
        """Take the age of the last metadata record, before this node appends any."""
        if self.is_pending:
            self._age_ms = max(self._age_ms, now.wall - self.quorum.loader.last_timestamp_ms)

    def records(self, now: Now) -> list[Message]:
        """Return the records that skip the epochs and ids which the original cluster may have handed out."""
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
        """Return False for the registration of a broker whose directory is of another time than the metadata.

        A broker is admitted if the metadata does not know it, if it has registered since the restore, if it stopped
        in the broker epoch that the metadata has, or if the registration in the metadata is of this run or of an
        earlier run on this directory. An incarnation is one such run.

        A broker without a clean shutdown is admitted with a warning. Each incarnation is logged once.
        """
        from rafka.core.api.broker_registration_request import BrokerRegistrationRequest

        if not isinstance(request, BrokerRegistrationRequest):
            return True
        image = self.quorum.image
        node_id = request.broker_id
        shutdown_epoch = request.previous_broker_epoch
        broker = image.brokers.get(node_id)
        if (
            broker is None
            or broker.epoch >= image.restored_offset
            or broker.epoch == shutdown_epoch
            or broker.incarnation_id == request.incarnation_id
            or (0 <= shutdown_epoch < broker.epoch and broker.incarnation_id in request.earlier_incarnations)
        ):
            return True
        if self._doubted.get(node_id) != request.incarnation_id:
            self._doubted[node_id] = request.incarnation_id
            if shutdown_epoch < 0:
                self.out.note("warning", "backup may be inconsistent", node=node_id, reason=NOT_STOPPED)
            else:
                reason = OTHER_TIME.format(age="older" if shutdown_epoch < broker.epoch else "newer")
                self.out.note("error", "backup is inconsistent", node=node_id, reason=reason)
        return shutdown_epoch < 0
