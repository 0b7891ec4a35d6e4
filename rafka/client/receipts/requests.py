"""Requests a proof document (a tree head, a receipt, a consistency proof or the list of keys) from a broker."""

from itertools import count
from typing import TypeAlias

from rafka.client.errors import Unanswered, Unsupported, check, check_exists
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.receipts.verification import parse_document
from rafka.client.script import Steps, call, persist
from rafka.core.api.describe_producers_request import DescribeProducersRequest
from rafka.core.api.describe_producers_response import DescribeProducersResponse
from rafka.core.errors import ErrorCode
from rafka.core.receipts.documents import ProofDocument

DocumentRequest: TypeAlias = DescribeProducersRequest
"""Rafka carries the requests for proofs in DescribeProducers."""


def fetch_document(topology: Topology, request: DocumentRequest) -> Steps[ProofDocument]:
    """Send a `proof_request` to the partition's leader, or for keys to any broker. Raises ClientError."""
    about, node = "the keys", None
    for topic in request.topics:
        (index,), metadata = topic.partition_indexes, topology.topics.get(topic.name)
        about, node = f"{topic.name}-{index}", topology.leader(topic.name, index)
        check_exists(metadata.error if metadata else ErrorCode.NONE, f"topic {topic.name}")
        if metadata and index not in metadata.leaders:
            why = f"the topic has the partitions 0 to {len(metadata.leaders) - 1}"
            check_exists(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, about, why)
        if node not in topology.addresses:
            raise Unanswered(f"{about} has no leader now")
    response = yield from call(request, DescribeProducersResponse, node=node)
    for result in (partition for topic in response.topics for partition in topic.partitions):
        check(result.error_code, about, result.error_message)
    if not response.proof:
        raise Unsupported("this broker gives no receipts: they need Rafka")
    return parse_document(response.proof)


def fetch_document_with_retries(topology: Topology, request: DocumentRequest) -> Steps[ProofDocument]:
    """Run `fetch_document` until it succeeds or fails for good, with fresh metadata for each retry."""
    attempts = count()

    def once() -> Steps[ProofDocument]:
        if next(attempts):
            yield from fetch_metadata([topic.name for topic in request.topics], topology)
        return (yield from fetch_document(topology, request))

    return persist(once)
