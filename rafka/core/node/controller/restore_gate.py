"""Replaces the controller's decisions that are unsafe on metadata which was restored from a backup.

The original cluster may have handed out epochs and producer ids after the backup was taken, so the first records after
a restore must skip those (`quorum/restored_copy.py`).
"""

from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.errors import ErrorCode
from rafka.core.machine import Decision, Outbox
from rafka.core.message import Message
from rafka.core.metadata.controller import Controller
from rafka.core.node.quorum.restored_copy import RestoredCopy
from rafka.core.shape import mutable
from rafka.core.types import Now


@mutable(repr=False)
class RestoreGate:
    """The check that a request's decision passes before its records are proposed."""

    out: Outbox
    controller: Controller
    restored: RestoredCopy
    _skipping_decision: Decision[Message] | None = None
    """The last proposal of the records that skip epochs and producer ids."""

    def check(self, decision: Decision[Message], request: object, now: Now) -> Decision[Message]:
        """Return the decision, or the one that must replace it."""
        controller = self.controller
        if not self.restored.is_pending:
            was_restored = controller.image.restored_offset > 0
            if was_restored and not self.restored.admits(request):
                return Decision([], controller.refused(decision, ErrorCode.STALE_BROKER_EPOCH))
            return decision
        if controller.settings.membership.is_clustered:
            # The skipping records take the place of the first decision, whose client is told to retry.
            replies = controller.refused(decision, ErrorCode.NOT_CONTROLLER)
            self._skipping_decision = Decision(self.restored.records(now), replies)
            return self._skipping_decision
        # A single broker writes the skipping records at its start, so they are pending only if its disk is full. The
        # broker then issues no producer ids, but must still be able to delete topics.
        if isinstance(request, InitProducerIdRequest):
            return Decision([], controller.refused(decision, ErrorCode.KAFKA_STORAGE_ERROR))
        return decision

    def committed(self, decision: Decision[Message]) -> None:
        """Complete the restore, if the committed decision holds the skipping records."""
        if decision is self._skipping_decision:
            self._skipping_decision = None
            self.restored.finish()
            self.out.note("info", "metadata restored", reason="leader epochs and producer ids are skipped")
