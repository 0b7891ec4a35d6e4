"""Signs heads, receipts and consistency proofs as a broker does, also false ones."""

import json
from collections.abc import Sequence
from hashlib import sha256

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from rafka.core.receipts.documents import head_statement, record_statement
from rafka.core.receipts.merkle import LeafSpan, consistency_spans, inclusion_spans, root_of
from sdk.conformance.records import TOPIC, Json, Record, encoded

CLUSTER = "kit-cluster"


class Notary:
    """key: its public key, which depends only on the name."""

    def __init__(self, name: str = "trusted") -> None:
        self._private = Ed25519PrivateKey.from_private_bytes(sha256(name.encode()).digest())
        self.key = self._private.public_key().public_bytes_raw().hex()

    def keys(self) -> Json:
        return {"type": "keys", "version": 1, "cluster": CLUSTER, "keys": [{"broker": 1, "key": self.key}]}

    def head(self, batches: Sequence[Sequence[Record]], **changes: object) -> Json:
        """Return the head of a partition with these batches. changes: are made before it is signed."""
        head = {
            "type": "head", "version": 1, "cluster": CLUSTER, "topic": TOPIC, "topic_id": "A" * 22,
            "partition": 0, "start": batches[0][0].offset if batches else 0,
            "end": batches[-1][-1].offset + 1 if batches else 0, "size": len(batches),
            "root": root_of(_leaves(batches)).hex(), "broker": 1, "key": self.key, **changes,
        }  # fmt: skip
        return {**head, "signature": self._private.sign(head_statement(head)).hex()}

    def receipt(self, batches: Sequence[Sequence[Record]], batch: int, index: int, **changes: object) -> Json:
        """Return the receipt of a record of a batch. changes: to the head."""
        hashes, leaves = [bytes.fromhex(one.hash) for one in batches[batch]], _leaves(batches)
        return self.signed({
            "type": "receipt", "version": 1, "offset": batches[batch][index].offset,
            "hash": hashes[index].hex(), "index": index, "path": _path(hashes, inclusion_spans(index, len(hashes))),
            "batch": {
                "index": batch, "leaf": leaves[batch].hex(), "count": len(hashes), "root": root_of(hashes).hex(),
                "path": _path(leaves, inclusion_spans(batch, len(leaves))),
            },
            "head": self.head(batches, **changes),
        })  # fmt: skip

    def signed(self, receipt: Json) -> Json:
        """Return a receipt with a fresh signature of its batch, whatever it states."""
        signature = self._private.sign(record_statement(receipt)).hex()
        return {**receipt, "batch": {**receipt["batch"], "signature": signature}}

    def consistency(self, batches: Sequence[Sequence[Record]], size: int, **changes: object) -> Json:
        """Return the proof that the batches extend their first `size`. changes: to the head."""
        leaves = _leaves(batches)
        return {
            "type": "consistency", "version": 1, "size": size, "root": root_of(leaves[:size]).hex(),
            "path": _path(leaves, consistency_spans(size, len(leaves))), "head": self.head(batches, **changes),
        }  # fmt: skip


def with_record(receipt: Json, record: Record) -> Json:
    """Return a receipt that holds a record."""
    headers = [[name, encoded(value)] for name, value in record.headers]
    contents = {"key": encoded(record.key), "value": encoded(record.value), "headers": headers}
    return {**receipt, "record": {"timestamp": record.time, **contents}}


def compact(document: Json) -> bytes:
    """Return a document as a broker sends it."""
    return json.dumps(document, separators=(",", ":")).encode()


def _leaves(batches: Sequence[Sequence[Record]]) -> list[bytes]:
    return [sha256("".join(record.hash for record in batch).encode()).digest() for batch in batches]


def _path(leaves: Sequence[bytes], spans: Sequence[LeafSpan]) -> list[str]:
    return [root_of(leaves[start:end]).hex() for start, end in spans]
