"""Builds the request for a receipt or a related document: a DescribeProducers with Rafka's own tagged fields."""

from typing import Final

from rafka.core.api.describe_producers_request import DescribeProducersRequest, TopicRequest
from rafka.core.receipts.documents import ProofKind

WAIT_MS: Final = 3_000
"""How long the broker may wait for a record's commit: less than any timeout of a request."""


def proof_request(
    kind: ProofKind,
    place: tuple[str, int] | None = None,
    *,
    offset: int = -1,
    size: int = -1,
    from_size: int = -1,
    with_record: bool = False,
    wait_ms: int = WAIT_MS,
) -> DescribeProducersRequest:
    """Return the request for a document about a partition's Merkle tree (see `documents.py`).

    `place` is the topic and partition, and `offset` is that of the record for which a receipt is wanted. `size` is
    the number of leaves of the tree whose signed root is wanted, or -1 for the current tree. `from_size` is the
    size of the earlier tree in a consistency proof.
    """
    return DescribeProducersRequest(
        topics=[] if place is None else [TopicRequest(name=place[0], partition_indexes=[place[1]])],
        proof_kind=kind,
        proof_offset=offset,
        proof_size=size,
        proof_from_size=from_size,
        proof_with_record=with_record,
        proof_wait_ms=wait_ms,
    )
