"""Publishes what verifiers of receipts need in the metadata: the broker's public key, and where each tree starts.

The broker loads or creates its signing key. It then proposes the key, and the start offset of each new hash tree,
to the controller, until the metadata image has them.
"""

from collections.abc import Iterable
from typing import Final

from rafka.core.api.incremental_alter_configs_request import IncrementalAlterConfigsRequest
from rafka.core.api.incremental_alter_configs_response import IncrementalAlterConfigsResponse
from rafka.core.errors import CorruptRecord, StorageError
from rafka.core.events import Answered, PeerEvent
from rafka.core.grouping import grouped
from rafka.core.machine import Entropy, Outbox
from rafka.core.metadata.configs.receipts import is_published, key_proposal, starts_proposal
from rafka.core.metadata.image import Image
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.receipts.keeper import RETRY_NS, TreeKeeper
from rafka.core.receipts.signing import SigningKey, load_signing_key
from rafka.core.script import Script, run
from rafka.core.shape import mutable
from rafka.core.types import Now

STARTS_MAX: Final = 1000
"""The most start offsets in one request."""


@mutable(repr=False)
class FactPublisher:
    """Proposes one broker's key and tree starts to the controller, with one request in flight."""

    out: Outbox
    image: Image
    brokers: BrokerClient
    entropy: Entropy
    trouble: str = ""
    """The last failure; empty after a success."""
    _key: SigningKey | None = None
    _is_busy: bool = False
    _retry_at: int = 0

    @property
    def key(self) -> SigningKey | None:
        """The key, once verifiers can get it from the metadata."""
        return self._key if self._key is not None and is_published(self.image, self._key.public) else None

    def work(self, keepers: Iterable[TreeKeeper], now: Now) -> None:
        """Load the key, or propose what the image lacks."""
        if self._is_busy or now.mono < self._retry_at:
            return
        if self._key is None:
            self._is_busy = True
            run(self._load(), self.out, self._loaded)
            return
        starts = [
            (keeper.partition.topic_id, (keeper.partition.index, keeper.proposal))
            for keeper in keepers
            if keeper.proposal is not None and keeper.partition.following is None
        ]
        resources = [starts_proposal(*topic) for topic in grouped(starts[:STARTS_MAX]).items()]
        if self.key is None:
            resources.append(key_proposal(self.image.node_id, self._key.public))
        if resources:
            self._is_busy = True
            self.brokers.send(self, self.image.node_id, IncrementalAlterConfigsRequest(resources=resources))

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take the controller's answer. Only the image shows what has been decided."""
        body = event.body if isinstance(event, Answered) else None
        results = body.responses if isinstance(body, IncrementalAlterConfigsResponse) else []
        errors = (
            result.error_message or f"error {result.error_code}" for result in results if result.error_code
        )
        self._ended(next(errors, ""), now)

    def _load(self) -> Script[str]:
        try:
            self._key = yield from load_signing_key(self.entropy)
        except (StorageError, CorruptRecord) as error:
            return str(error)
        return ""

    def _loaded(self, trouble: str, now: Now) -> None:
        """Publish the key at once: a user lists the keys right after creating the first topic."""
        self._ended(trouble, now)
        self.work((), now)

    def _ended(self, trouble: str, now: Now) -> None:
        if trouble and trouble != self.trouble:
            self.out.note("warning", "receipts are delayed", reason=trouble)
        self._is_busy = False
        self.trouble = trouble
        self._retry_at = now.mono + RETRY_NS if trouble else 0
