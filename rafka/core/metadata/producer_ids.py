"""InitProducerId: an id for each idempotent producer, unique for the lifetime of the cluster.

Ids come in blocks of 1000. A ProducerIdsRecord holds the start of the next block; ids are handed out from
memory, and a restart discards the rest of a block. On the active controller the decision that writes the
record returns the block's first id, so no producer gets an id of an uncommitted block. Other brokers request
a block with AllocateProducerIds and tell producers to retry until it arrives.

Sources: `ProducerIdControlManager`, `RPCProducerIdManager` and `TransactionCoordinator.handleInitProducerId` of
Kafka 4.4.
"""

from typing import Final

from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.init_producer_id_response import InitProducerIdResponse
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.decision import ControllerContext, ControllerResult
from rafka.core.metadata.image import NO_BROKER, Image
from rafka.core.shape import mutable
from rafka.core.stored.producer_ids_record import ProducerIdsRecord

BLOCK: Final = 1000
INT64_MAX: Final = (1 << 63) - 1
LEAP_MIN: Final = 1 << 32
"""The fewest ids that `leap_records` skips. A block that lies this far behind the next id is void."""


@mutable
class ProducerIds:
    """The block that this node gives ids from: `next` up to `end`, exclusive."""

    next: int = 0
    end: int = 0
    _asked: int = -1
    """The start of the last proposed block, which is usable once the image shows it."""

    def handle(self, request: InitProducerIdRequest, context: ControllerContext) -> ControllerResult:
        """Answer an InitProducerId. The only state that changes is this node's block."""
        code = _refusal(request)
        if code is not ErrorCode.NONE:
            return ControllerResult(InitProducerIdResponse(error_code=code, producer_epoch=-1), [])
        self._claim(context.image.producer_id_blocks.get(context.node_id, 0))
        if _first_valid_id(context.image) <= self.next < self.end:
            producer_id = self.next
            self.next += 1
            return ControllerResult(InitProducerIdResponse(producer_id=producer_id), [])
        if not context.is_active:
            return _later(context)
        return self._next_block(context)

    def granted(self, response: Message) -> None:
        """Adopt the block of a successful AllocateProducerIds response."""
        from rafka.core.api.allocate_producer_ids_response import AllocateProducerIdsResponse

        assert isinstance(response, AllocateProducerIdsResponse)
        if response.error_code == ErrorCode.NONE and response.producer_id_len > 0:
            self._adopt(response.producer_id_start, response.producer_id_start + response.producer_id_len)

    def resigned(self) -> None:
        """Drop the proposed block: if it is never committed, the next controller allocates it again.

        This node may then receive it through `granted`, and must not use it twice.
        """
        self._asked = -1

    def _claim(self, end_of_mine: int) -> None:
        """Adopt the proposed block if its record is committed. Its first id is already in use.

        `end_of_mine` is the end of this node's last block in the metadata image.
        """
        if self._asked >= 0 and end_of_mine == self._asked + BLOCK:
            self._adopt(self._asked + 1, self._asked + BLOCK)
            self._asked = -1

    def _adopt(self, first: int, end: int) -> None:
        """Move on to a later block, and never back.

        A block can arrive twice: a proposal that has to wait is dropped, and this node's AllocateProducerIds may then
        get the same ids.
        """
        if end > self.end:
            self.next, self.end = first, end

    def _next_block(self, context: ControllerContext) -> ControllerResult:
        start = context.image.next_producer_id
        if start > INT64_MAX - BLOCK:
            return ControllerResult(
                InitProducerIdResponse(error_code=ErrorCode.UNKNOWN_SERVER_ERROR, producer_epoch=-1), []
            )
        self._asked = start
        return ControllerResult(
            InitProducerIdResponse(producer_id=start),
            [block_record(context.node_id, _epoch_of(context), start)],
        )


def _first_valid_id(image: Image) -> int:
    """Return the lowest id that a node may still hand out. A restore and a leap void all earlier blocks."""
    return max(image.first_producer_id, image.next_producer_id - LEAP_MIN + 1)


def leap_records(context: ControllerContext) -> list[Message]:
    """Return the record that moves the next id far away from the ids of any other cluster.

    A producer of a mirror's source may survive a failover, if this cluster takes over the source's address. The
    source may have leapt too, so the distance depends on the cluster's id.
    """
    from hashlib import blake2b  # imported here, because it would slow every start

    start = context.image.next_producer_id
    digest = blake2b(f"{context.cluster_id} {start}".encode(), digest_size=5).digest()
    next_id = start + LEAP_MIN + int.from_bytes(digest)
    return (
        [ProducerIdsRecord(broker_id=NO_BROKER, next_producer_id=next_id)] if next_id < INT64_MAX // 2 else []
    )


def _later(context: ControllerContext) -> ControllerResult:
    """Tell a producer to ask again, and ask the active controller for a block meanwhile."""
    body = InitProducerIdResponse(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, producer_epoch=-1)
    from rafka.core.api.allocate_producer_ids_request import AllocateProducerIdsRequest

    wanted = AllocateProducerIdsRequest(broker_id=context.node_id, broker_epoch=_epoch_of(context))
    return ControllerResult(body, [], [wanted])


def _epoch_of(context: ControllerContext) -> int:
    broker = context.image.brokers.get(context.node_id)
    return -1 if broker is None else broker.epoch


def block_record(broker_id: int, broker_epoch: int, start: int) -> Message:
    """Return the record that gives a broker the block that begins with `start`."""
    return ProducerIdsRecord(broker_id=broker_id, broker_epoch=broker_epoch, next_producer_id=start + BLOCK)


def _refusal(request: InitProducerIdRequest) -> ErrorCode:
    if request.transactional_id == "" or (request.producer_id == -1) != (request.producer_epoch == -1):
        return ErrorCode.INVALID_REQUEST
    if request.transactional_id is not None:
        return ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED  # transactions are off
    return ErrorCode.NONE
