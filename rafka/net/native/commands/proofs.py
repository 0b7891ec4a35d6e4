"""The native protocol's commands HEAD, PROVE, CONSIST and KEYS.

They return the documents of Rafka's receipts feature: the signed head of a partition's hash tree, a proof that a
record is in the tree, a proof that one tree extends another, and the public keys. The node serves these through
extra fields of DescribeProducers.
"""

from typing import Final

from rafka.core.api.describe_producers_request import DescribeProducersRequest
from rafka.core.api.describe_producers_response import DescribeProducersResponse
from rafka.core.config.setting import INT64_MAX
from rafka.core.receipts.documents import ProofKind
from rafka.core.receipts.requests import proof_request
from rafka.net.native.arguments import Arguments, PartitionName
from rafka.net.native.commands.command import CommandContext, NativeCommand
from rafka.net.native.refusals import MOVED, Refused, check, only
from rafka.net.native.syntax import string

PROOF_WAIT_MS: Final = 10_000
"""How long a command waits for its record's commit, and for the end of its transaction."""


def document_of(response: DescribeProducersResponse) -> bytes:
    """Return the JSON in a response. Raises Refused."""
    if response.proof:
        return bytes(response.proof)
    result = only(only(response.topics).partitions)
    try:
        check(result.error_code, result.error_message)
    except Refused as refusal:
        raise Refused("CANNOT" if refusal.code == "INVALID" else refusal.code, str(refusal)) from None
    raise Refused("CANNOT", "the broker has no such document")


class _ProofCommand(NativeCommand):
    """A command that asks for one document in `request`, and sends it to the client in `_answered`."""

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._request: DescribeProducersRequest | None = None

    def request(self, request: DescribeProducersRequest, arguments: Arguments) -> None:
        arguments.end()
        self._request = request
        request.proof_wait_ms = PROOF_WAIT_MS
        self.ask(request, self._answered)

    def _answered(self, response: DescribeProducersResponse) -> None:
        assert self._request is not None
        errors = [partition.error_code for topic in response.topics for partition in topic.partitions]
        if errors and errors[0] in MOVED:
            topic = self._request.topics[0]
            self.is_served(PartitionName(topic.name, topic.partition_indexes[0]), errors[0])
            return
        self.data(
            b"%b %b" % (ProofKind(self._request.proof_kind).name.encode(), string(document_of(response)))
        )
        self.complete()


class HeadCommand(_ProofCommand):
    usage = "HEAD [partition]"

    def start(self, arguments: Arguments) -> None:
        self.request(proof_request(ProofKind.HEAD, arguments.partition()), arguments)


class ProveCommand(_ProofCommand):
    usage = "PROVE [partition] offset [SIZE n] [RECORD]"

    def start(self, arguments: Arguments) -> None:
        request = proof_request(ProofKind.RECEIPT, arguments.partition())
        request.proof_offset = arguments.number("an offset", 0, INT64_MAX)
        for option in arguments.options("SIZE", "RECORD"):
            if option == "SIZE":
                request.proof_size = arguments.number("a size", 0, INT64_MAX)
            else:
                request.proof_with_record = True
        self.request(request, arguments)


class ConsistCommand(_ProofCommand):
    usage = "CONSIST [partition] size [size]"

    def start(self, arguments: Arguments) -> None:
        request = proof_request(ProofKind.CONSISTENCY, arguments.partition())
        request.proof_from_size = arguments.number("the earlier size", 0, INT64_MAX)
        if arguments:
            request.proof_size = arguments.number("the later size", 0, INT64_MAX)
        self.request(request, arguments)


class KeysCommand(_ProofCommand):
    usage = "KEYS"

    def start(self, arguments: Arguments) -> None:
        self.request(proof_request(ProofKind.KEYS), arguments)
