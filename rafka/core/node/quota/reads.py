"""Recognises the requests that make a broker read records, whether they are fetches or not."""

from typing import Final

from rafka.core.api.describe_producers_request import DescribeProducersRequest
from rafka.core.api.list_offsets_request import ListOffsetsRequest
from rafka.core.api_rules import API_KEYS
from rafka.core.events import Requested
from rafka.core.message import Message
from rafka.core.quota.cost import ITEM_S, REQUEST_S, item_count
from rafka.core.receipts.documents import ProofKind

SEARCH_S: Final = 500e-6
"""The request time charged for each batch that is read but not sent: for a receipt, or a search by timestamp."""
_FETCHES: Final = (API_KEYS["Fetch"], API_KEYS["ShareFetch"])
_MAX_TIMESTAMP: Final = -3


def asks_for_records(request: Requested) -> bool:
    """Return whether the response to a request may carry records."""
    body = request.body
    return request.api_key in _FETCHES or (
        isinstance(body, DescribeProducersRequest) and _asks_for_receipt(body) and body.proof_with_record
    )


def request_time(body: Message) -> float:
    """Return the request time in seconds to charge for any request but a Produce, not counting its response."""
    searches = 0
    if isinstance(body, ListOffsetsRequest):
        timestamps = [partition.timestamp for topic in body.topics for partition in topic.partitions]
        searches = sum(time >= 0 or time == _MAX_TIMESTAMP for time in timestamps)
    elif isinstance(body, DescribeProducersRequest):
        searches = 1 if _asks_for_receipt(body) else 0
    return REQUEST_S + ITEM_S * item_count(body) + SEARCH_S * searches


def _asks_for_receipt(request: DescribeProducersRequest) -> bool:
    return request.proof_kind == ProofKind.RECEIPT
