"""One partition of a fetch or of a fetch session, as a reader of that partition.

A session may have thousands of partitions, and a record in any of them completes its fetch. So a fetch reads only
the entries that are *awake*. An entry whose client knows everything is *idle* until a request names it or its
partition changes.

A partition tells its `readers` of each change. The entry of a session stays among them from one fetch to the next.
The entry of a fetch without a session is there only while that fetch is parked.
"""

from typing import TYPE_CHECKING, Final

from rafka.core.api.fetch_request import FetchPartition
from rafka.core.replication.leader import RemoteReplica
from rafka.core.replication.partition import Partition
from rafka.core.shape import mutable
from rafka.core.types import Now
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.replication.fetch_session import FetchContext, FetchSession

SessionKey = tuple[str | bytes, int]
"""The topic name (or id, if the request version uses ids) and the partition index."""
UNHEEDED_CHANGES_MAX: Final = 100
"""A session outlives its client. Its entries leave their partitions after this many changes, until the next fetch."""
_NOT_SEEN: Final = -1


@hot
@mutable(repr=False)
class SessionEntry:
    """One partition of a fetch or of a session."""

    key: SessionKey
    wanted: FetchPartition
    """The parameters with which the client last named the partition."""
    high_watermark: int = -1
    """The high watermark, and below the log start offset, that were last sent to the client; -1: none yet."""
    log_start_offset: int = -1
    rank: int = 0
    """Entries are read in the order of their ranks."""
    session: "FetchSession | None" = None
    """None if the entry belongs to one fetch alone."""
    own_fetch: "FetchContext | None" = None
    """That one fetch, while it is parked."""

    partition: Partition | None = None
    """The partition among whose readers the entry is."""
    reader_index: int = 0
    version: int = 0
    """The partition's version when the entry joined its readers, or last became idle."""
    seen_end: int = _NOT_SEEN
    """With the next two fields, the offsets that bounded the last read of a parked fetch."""
    seen_stable: int = 0
    seen_start: int = 0

    is_listed: bool = False
    """Whether the entry is in its session's `woken`."""
    is_idle: bool = False
    """The remaining fields count only while this is set."""
    copy: RemoteReplica | None = None
    """The leader's state of the follower, if one fetches."""
    log_end_offset: int = 0

    # ---- the partition's readers ---------------------------------------------------------------------

    @hot
    def join(self, partition: Partition) -> None:
        """Become a reader of a partition, in place of any other."""
        if partition is not self.partition:
            self.leave()
            self.partition = partition
            self.version = partition.version
            self.reader_index = len(partition.readers)
            partition.readers.append(self)

    @hot
    def leave(self) -> None:
        """Stop being a reader. The partition's last reader takes this one's place."""
        assert not self.is_idle, "nothing would wake the entry"
        if self.partition is not None:
            readers = self.partition.readers
            last = readers.pop()
            if last is not self:
                last.reader_index = self.reader_index
                readers[self.reader_index] = last
        self.partition = self.own_fetch = None

    @property
    @hot
    def fetch(self) -> "FetchContext | None":
        """The fetch that a change of the partition concerns; None between the fetches of a session."""
        return self.own_fetch if self.session is None else self.session.current

    @hot
    def is_abandoned(self, partition: Partition) -> bool:
        """Return whether the entry should leave its partition, because its session seems to be unused."""
        return self.fetch is None and partition.version - self.version > UNHEEDED_CHANGES_MAX

    # ---- a parked fetch ------------------------------------------------------------------------------

    @hot
    def note_offsets(self, partition: Partition, *, is_follower: bool) -> None:
        """Remember the offsets that bound a read. While they stay the same, a healthy leader has nothing new."""
        self.seen_start, self.seen_stable, self.seen_end = partition.visible_offsets(to_follower=is_follower)

    @hot
    def forget_offsets(self) -> None:
        """Let any change of the partition count as news."""
        self.seen_end = _NOT_SEEN

    @hot
    def has_news(self, partition: Partition, *, is_follower: bool) -> bool:
        """Return whether the offsets have changed since `note_offsets`."""
        start, stable, end = partition.visible_offsets(to_follower=is_follower)
        return end != self.seen_end or stable != self.seen_stable or start != self.seen_start

    # ---- idle and awake ------------------------------------------------------------------------------

    @hot
    def rest(self, partition: Partition, copy: RemoteReplica | None) -> None:
        """Become idle until the partition changes."""
        assert self.session is not None
        assert self.partition is partition
        self.is_idle = True
        self.copy = copy
        self.version = partition.version
        self.log_end_offset = partition.log.log_end_offset
        if copy is None:
            self.note_offsets(partition, is_follower=False)
        else:
            self.forget_offsets()

    @hot
    def rest_if_settled(self, partition: Partition, node_id: int) -> None:
        """Become idle if this follower has everything, and no request waits for its next fetch."""
        leading = partition.leading
        if leading is not None and leading.is_settled(node_id) and not (partition.purges or partition.doubts):
            self.rest(partition, leading.copies[node_id])

    @hot
    def wake(self) -> None:
        """Have the next attempt at a fetch read the entry, if it is idle."""
        if not self.is_idle:
            return
        session = self.session
        assert session is not None
        self.is_idle = False
        if not self.is_listed:
            self.is_listed = True
            session.woken.append(self)
        fetch = session.current
        if fetch is not None and fetch.on_change is not None:
            fetch.on_change(fetch.ticket)

    @hot
    def poll(self, broker_epoch: int, now: Now | None) -> None:
        """Wake the entry if its partition or its follower has changed without reporting it.

        `broker_epoch` is the follower's. If the entry stays idle and `now` is given, this counts as a fetch by the
        follower.
        """
        partition, copy = self.partition, self.copy
        if partition is None or not self.is_idle:
            return
        log = partition.log
        if (
            partition.version != self.version
            or log.log_end_offset != self.log_end_offset
            or log.log_start_offset != self.log_start_offset
            or (copy is not None and copy.broker_epoch != broker_epoch)
        ):
            self.wake()
        elif copy is not None and now is not None:
            copy.fetched_again(now)
