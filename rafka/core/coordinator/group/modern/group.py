"""The interfaces for types of group in which the coordinator computes the assignment: consumer, share and streams.

Kafka calls these groups modern. Each type is a package beside this one and is listed in `types.py`. The package's
`manager.py` has a function `new_manager(store)`.

A shard holds the groups of one partition of __consumer_offsets, and its `GroupStore` holds their records and
timers. A handler puts its records and replies into a `GroupUpdate`. It may also park a request, that is, keep it
and reply later. Records are applied before they are committed, and are rolled back if their write fails.
"""

from collections.abc import Collection, Hashable
from typing import ClassVar, Final, Protocol, TypeVar

from rafka.core.api.offset_commit_request import OffsetCommitRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.coordinator.shard import MetadataChange
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.message import Message

MEMBER_CHARACTERS_MAX: Final = 1_000_000


class GroupError(Exception):
    """Raised to refuse a request with a top-level error. Records that were written before the error are kept."""

    def __init__(self, code: ErrorCode, message: str | None = None) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message


def check_size(what: str, texts: Collection[str]) -> None:
    """Raise GroupError if a list that a member sent is too long to store. `what` names the list in the message."""
    if len(texts) + sum(map(len, texts)) > MEMBER_CHARACTERS_MAX:
        raise GroupError(ErrorCode.INVALID_REQUEST, f"The {what} exceed {MEMBER_CHARACTERS_MAX} characters.")


class ModernGroup(Protocol):
    """A consumer, share or streams group. It exists for as long as it has a record."""

    commits_offsets: ClassVar[bool]
    """Whether the group keeps its offsets in __consumer_offsets.

    A share group keeps its state elsewhere. It therefore never expires or gives up its id, and only its manager
    deletes it.
    """
    admits_classic_members: ClassVar[bool]

    @property
    def group_id(self) -> str:
        """The group's id."""

    @property
    def group_type(self) -> str:
        """The name of its type, which is its protocol type too."""

    @property
    def state(self) -> str:
        """Its state, as ListGroups shows it."""

    @property
    def is_empty(self) -> bool:
        """Whether it has no members."""

    def fold(self, key: Message, value: Message | None) -> None:
        """Apply a record. The result depends only on the last value of each key, in whichever order keys come."""

    def subscribed_topics(self) -> Collection[str]:
        """Return the topics whose offsets neither expire nor may be deleted."""


G = TypeVar("G", bound=ModernGroup)


class GroupManager(Protocol[G]):
    """Handles the requests and timers of a shard's groups of one type, and changes them through `GroupStore.write`."""

    groups: dict[str, G]
    """Only the store adds and removes entries."""

    def new_group(self, group_id: str) -> G:
        """Return a group without records."""

    def handle(self, event: Requested, client: ClientIdentity, update: GroupUpdate) -> Message | None:
        """Return the response to a request, or None if it is parked. Raises: GroupError."""

    def resume(self, group: G, update: GroupUpdate) -> None:
        """Start the timers that a group lacks, after a load or a rollback."""

    def on_timer(self, group: G, timer: tuple[Hashable, ...], update: GroupUpdate) -> None:
        """Handle a timer. Its member may be gone."""

    def metadata_changed(self, change: MetadataChange, update: GroupUpdate) -> None:
        """React to changed topics or brokers."""

    def refusal_of_commit(self, group: G, request: OffsetCommitRequest, version: int) -> ErrorCode:
        """Check the sender of an OffsetCommit."""

    def refusal_of_fetch(self, group: G, member_id: str | None, member_epoch: int) -> ErrorCode:
        """Check the sender of an OffsetFetch."""
