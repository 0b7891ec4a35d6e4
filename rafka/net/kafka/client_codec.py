"""Encodes a client's requests and decodes its responses, with the results and errors of `rafka.core.message`.

The generated codecs are interpreted in every build, so the usual Fetch and Produce messages have compiled ones.
"""

from struct import error as StructError  # noqa: N812  # an exception by its usual spelling

from rafka.core.api.fetch_request import FetchRequest
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api.produce_response import ProduceResponse
from rafka.core.message import Message, decode, encode
from rafka.net.kafka import fetch_client, produce_client
from rafka.speedups import hot


@hot
def encode_request(request: Message, version: int) -> bytes:
    """Encode any request."""
    body: bytes | None = None
    try:
        if isinstance(request, FetchRequest) and version in fetch_client.USUAL_VERSIONS:
            body = fetch_client.usual_request(request)
        elif isinstance(request, ProduceRequest) and version == produce_client.USUAL_VERSION:
            body = produce_client.usual_request(request)
    except (StructError, UnicodeError):
        body = None
    return encode(request, version) if body is None else body


@hot
def decode_response(cls: type[Message], version: int, body: memoryview) -> Message:
    """Decode any response."""
    response: Message | None = None
    try:
        if cls is FetchResponse and version in fetch_client.USUAL_VERSIONS:
            response = fetch_client.usual_response(body)
        elif cls is ProduceResponse and version == produce_client.USUAL_VERSION:
            response = produce_client.usual_response(body)
    except (StructError, IndexError):
        response = None
    return decode(cls, version, body) if response is None else response
