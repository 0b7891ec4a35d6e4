"""The input and the result of every controller decision."""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from rafka.core.client_identity import FORWARDED_CLIENT, ClientIdentity
from rafka.core.config.settings import Settings
from rafka.core.errors import ErrorCode
from rafka.core.machine import Entropy
from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.metadata.nodes.log_reports import LogReports
from rafka.core.shape import field, mutable, value
from rafka.core.types import NodeId

if TYPE_CHECKING:
    from rafka.core.quota.limit import MutationAllowance

INT32_MIN = -(1 << 31)
"""The value of authorized operations when the client did not request them."""

MESSAGE_MAX: Final = 2_000
"""The longest error message that is not shortened, in characters."""


@value
class ControllerContext:
    """The read-only context of one request.

    version: the request's; host, port: this node's address as advertised to the client; served: the version
    range by API key; group_partition: maps a group id and the partition count of `__consumer_offsets` to the
    group's partition; listener: the client's listener, "" for any; is_active: whether this node is the active
    controller; leader_id: the active controller, -1 if unknown; voters: the node ids of the quorum, empty on
    a standalone node.
    """

    image: Image
    settings: Settings
    entropy: Entropy
    node_id: NodeId
    cluster_id: str
    served: Mapping[int, tuple[int, int]]
    group_partition: Callable[[str, int], int]
    version: int
    host: str
    port: int
    listener: str = ""
    on_controller_listener: bool = False
    is_active: bool = True
    leader_id: int = -1
    voters: tuple[int, ...] = ()
    client: ClientIdentity = FORWARDED_CLIENT
    wall_ms: int = 0
    allowance: "MutationAllowance | None" = None
    tenant_partitions: dict[str, int] = field(factory=dict)
    """The partitions of each limited tenant, with those that this request adds."""
    tenant_entries: dict[str, int] = field(factory=dict)
    """The same for the ACLs, quotas and groups with settings of the client's tenant."""
    log_reports: LogReports = field(factory=LogReports)

    def may_mutate(self, partitions: int) -> bool:
        """Count partitions that are created or deleted; False: the client is over its quota."""
        return self.allowance is None or self.allowance.admits(partitions)


@value
class ControllerResult:
    """A response, and the records that must be committed before it is sent.

    wanted: requests that this broker sends to the active controller on its own behalf.
    """

    body: Message
    records: list[Message]
    wanted: list[Message] = field(factory=list)


@mutable(eq=True)
class Refusal:
    """An error code with an optional message.

    A message often quotes the refused input, which may itself reach the protocol's string limit, so the
    middle of a long message is dropped.
    """

    code: ErrorCode
    message: str | None = None

    def __attrs_post_init__(self) -> None:
        if self.message is not None and len(self.message) > MESSAGE_MAX:
            self.message = f"{self.message[: MESSAGE_MAX // 2]} … {self.message[-MESSAGE_MAX // 2 :]}"
