"""Asks a broker for a document. The request is a DescribeProducers with tags of Rafka's own."""

from typing import Final

from rafka.client.errors import Unanswered, Unsupported, check, check_exists
from rafka.client.network.topology import Topology
from rafka.client.receipts.verification import parse_document
from rafka.client.script import Steps, call
from rafka.core.api.describe_producers_request import DescribeProducersRequest, TopicRequest
from rafka.core.api.describe_producers_response import DescribeProducersResponse
from rafka.core.errors import ErrorCode
from rafka.core.receipts.documents import ProofDocument, ProofKind

WAIT_MS: Final = 3_000
"""How long the broker may wait for a record's commit: less than any timeout of a request."""


def proof_request(
    kind: ProofKind,
    place: tuple[str, int] = ("", 0),
    *,
    offset: int = -1,
    size: int = -1,
    from_size: int = -1,
    with_record: bool = False,
    wait_ms: int = WAIT_MS,
) -> DescribeProducersRequest:
    """Return the request for a document. place: topic and partition. size: of the head; -1 for the current one."""
    topic, partition = place
    return DescribeProducersRequest(
        topics=[] if kind is ProofKind.KEYS else [TopicRequest(name=topic, partition_indexes=[partition])],
        proof_kind=kind,
        proof_offset=offset,
        proof_size=size,
        proof_from_size=from_size,
        proof_with_record=with_record,
        proof_wait_ms=wait_ms,
    )


def fetch_document(topology: Topology, request: DescribeProducersRequest) -> Steps[ProofDocument]:
    """Send a `proof_request` to the partition's leader, or for keys to any broker. Raises ClientError."""
    about, node = "the keys", None
    for topic in request.topics:
        (index,), known = topic.partition_indexes, topology.topics.get(topic.name)
        about, node = f"{topic.name}-{index}", topology.leader(topic.name, index)
        check_exists(known.error if known else ErrorCode.NONE, f"topic {topic.name}")
        if known and index not in known.leaders:
            why = f"the topic has the partitions 0 to {len(known.leaders) - 1}"
            check_exists(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, about, why)
        if node not in topology.addresses:
            raise Unanswered(f"{about} has no leader now")
    response = yield from call(request, DescribeProducersResponse, node=node)
    for result in (one for topic in response.topics for one in topic.partitions):
        check(result.error_code, about, result.error_message)
    if not response.proof:
        raise Unsupported("this broker gives no receipts: they need Rafka, in a version after 0.1.0")
    return parse_document(response.proof)
