"""Leads requests and metadata changes to a node's receipts, which are imported and built at their first use."""

from typing import TYPE_CHECKING, Final

from rafka.core.api.delete_records_request import DeleteRecordsRequest
from rafka.core.api.describe_producers_request import DescribeProducersRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.topic import RECEIPTS
from rafka.core.events import Requested
from rafka.core.node.receipts.parts import ReceiptParts
from rafka.core.receipts.documents import ProofKind
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.node.receipts.service import ReceiptService

RECEIPT_APIS: Final = ("DescribeProducers", "DeleteRecords")


class ReceiptRoutes:
    """The way to the receipts of one node. has_secret: whether the node may have read its private key."""

    def __init__(self, node: ReceiptParts) -> None:
        self._node = node
        self.service: ReceiptService | None = None
        self.has_secret = False

    def take(self, request: Requested, client: ClientIdentity, now: Now) -> bool:
        """Serve a request for a document, or hold a DeleteRecords. It is a `RequestCheck`."""
        body = request.body
        if isinstance(body, DescribeProducersRequest) and body.proof_kind:
            if body.proof_kind == ProofKind.INCIDENTS and self.service is None:
                return False  # it names no topic, so the usual answer is empty
            self._built().handle(request, body, client, now)
            return True
        if isinstance(body, DeleteRecordsRequest) and self.service is not None:
            return self.service.hold_deletion(request, body, client, now)
        return False

    def configured(self, topics: list[str], now: Now) -> None:
        """Follow a change of the metadata. topics: those with new settings."""
        image = self._node.image
        if self.has_secret or any(image.own_config(name).get(RECEIPTS) == "on" for name in topics):
            self.has_secret = True
            self._built().configured(topics, now)

    def _built(self) -> "ReceiptService":
        if self.service is None:
            from rafka.core.node.receipts.service import ReceiptService

            self.service = ReceiptService(self._node)
        return self.service
