"""Requests proofs about a partition's hash tree, and verifies each before the application sees it.

A *head* is the signed root of the tree. A *receipt* proves that a record is in the tree. A *consistency proof*
shows that a later head extends an earlier one. See docs/develop/receipts.md.
"""

from rafka.client.offsets import TopicPartition
from rafka.client.receipts import (
    InvalidProof,
    parse_document,
    trusted_keys,
    verify_consistency,
    verify_head,
    verify_receipt,
)
from rafka.core.receipts.documents import ProofDocument
from rafka.native.errors import BrokenProtocol
from rafka.native.machine.responses import BrokerResponse, leading, text_in
from rafka.native.machine.routing import NativeRouter
from rafka.native.machine.scheduler import Procedure


class ProofChecker:
    """Fetches and verifies proofs. It trusts the keys in `trusted_keys`, or else those that the cluster lists."""

    def __init__(self, router: NativeRouter) -> None:
        self._router = router
        self._given = router.context.native.trusted_keys
        self._keys = set(self._given or ())

    def cluster_keys(self, place: TopicPartition | None = None) -> Procedure[set[str]]:
        """Return the public keys that the cluster lists.

        If a partition is given, its leader is asked, since other brokers may not know the leader's new key yet.
        """
        call = yield from self._router.ask(place, b"KEYS")
        return trusted_keys(_document(call.data, "KEYS"))

    def head(self, place: TopicPartition, atom: bytes) -> Procedure[ProofDocument]:
        """Return the signed head of a partition's tree."""
        call = yield from self._router.ask(place, b"HEAD " + atom)
        head = _document(call.data, "HEAD")
        verify_head(head, (yield from self._keys_for(place, head)))
        _check_place(head, place)
        return head

    def prove(self, place: TopicPartition, text: bytes, offset: int) -> Procedure[ProofDocument]:
        """Return the receipt of the record at an offset."""
        call = yield from self._router.ask(place, text)
        return (yield from self.receipt(call.data, place, offset, None))

    def receipt(
        self, data: list[BrokerResponse], place: TopicPartition, offset: int, record_hash: str | None
    ) -> Procedure[ProofDocument]:
        """Find the receipt among a response's data lines, and verify that it is for this record. Raises
        InvalidProof.
        """
        receipt = _document(data, "RECEIPT")
        verify_receipt(receipt, (yield from self._keys_for(place, receipt["head"])))
        _check_place(receipt["head"], place)
        if receipt["offset"] != offset or record_hash not in (None, receipt["hash"]):
            raise InvalidProof(f"{place}: the broker's receipt is not that of the record at offset {offset}")
        return receipt

    def consist(self, place: TopicPartition, text: bytes, earlier: ProofDocument) -> Procedure[ProofDocument]:
        """Return the proof that the partition's tree extends an earlier head."""
        call = yield from self._router.ask(place, text)
        proof = _document(call.data, "CONSISTENCY")
        verify_consistency(proof, earlier, (yield from self._keys_for(place, earlier, proof["head"])))
        return proof

    def _keys_for(self, topic_partition: TopicPartition, *heads: ProofDocument) -> Procedure[set[str]]:
        if self._given is None and any(str(head.get("key")) not in self._keys for head in heads):
            self._keys |= yield from self.cluster_keys(topic_partition)
        return self._keys


def _document(data: list[BrokerResponse], name: str) -> ProofDocument:
    for response in data:
        if response.name == name:
            document = parse_document(text_in(leading(response, 1)[0]))
            if document["type"] != name.lower():
                raise InvalidProof(f"the broker sent a {document['type']} as {name}")
            return document
    raise BrokenProtocol(f"the broker's answer lacks {name}")


def _check_place(head: ProofDocument, topic_partition: TopicPartition) -> None:
    if (head["topic"], head["partition"]) != topic_partition:
        raise InvalidProof(
            f"{topic_partition}: the broker's proof is about {head['topic']}-{head['partition']}"
        )
