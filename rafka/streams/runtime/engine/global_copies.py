"""An instance's copies of the global tables. They are restored like changelogs, and then follow their topics.

looking up ──▶ loading, up to the ends that were found ──▶ loaded: tasks may run
▲                                                        │
└──── a feed breaks, or a topic gains partitions ────────┘
"""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from rafka.client.errors import ClientError
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.network.script_runner import ScriptRunner
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.client.script import Steps
from rafka.core.record.compression import Codecs
from rafka.core.record.reader import RecordRow
from rafka.core.types import Now
from rafka.streams.operators.keyed.global_tables import changes_of, copy_name
from rafka.streams.operators.operation import DropReport
from rafka.streams.plan import TopologyPlan
from rafka.streams.runtime.engine.drops import DropLog
from rafka.streams.runtime.engine.feeds import OFFSET, PartitionFeed
from rafka.streams.runtime.engine.opening import TablesOpening, look_up_topics
from rafka.streams.runtime.engine.restoration import StoreRestoration, resumed_checkpoint
from rafka.streams.runtime.engine.storage import StateStorage, TransactionalStore
from rafka.streams.stores import ByteStore

_FORMAT: Final = b"format"
"""The entry of a copy that names the format in which its keys were read."""


class GlobalCopies:
    """Loads all partitions of the global tables into local stores, and keeps them up to date."""

    def __init__(
        self,
        plan: TopologyPlan,
        group: CoordinatorClient,
        scripts: ScriptRunner,
        storage: StateStorage,
        codecs: Codecs,
        drops: DropLog,
    ) -> None:
        self._sources = plan.global_tables
        self._drops = drops
        self._group = group
        self._scripts = scripts
        self._storage = storage
        self._codecs = codecs
        self._opening: Pending[TablesOpening] | None = None
        self._copies: list[StoreRestoration] = []
        self.stores: dict[str, ByteStore] = {}
        """The local copies by name, for the tasks to read."""
        self.is_loaded = not self._sources
        """Whether all copies have reached the end offsets found at opening. No task starts before that."""
        self.trouble = ""
        """Why the copies are not loaded yet, or empty."""

    @property
    def feeds(self) -> list[PartitionFeed]:
        return [copy.feed for copy in self._copies]

    def is_outdated(self) -> bool:
        """Return whether the copies must be opened again, and with them the tasks."""
        if not self._copies:
            return False
        partitions = sum(self._group.cluster.topology.counts(self._sources).values())
        return partitions > len(self._copies) or any(feed.break_reason for feed in self.feeds)

    def close(self) -> None:
        """Write what was read and drop the feeds. The next `advance` opens the copies again."""
        for copy in self._copies:
            copy.write()
        self._copies = []
        self.stores = {}
        self.is_loaded = False

    def advance(self, budget: int, gathered_bytes: int, now: Now) -> bool:
        """Read about `budget` records, and return whether there were any.

        `gathered_bytes` is the memory that all copies together may use for records that are not yet written.
        """
        if not self._sources:
            return False
        if not self._copies:
            if self._opening is None:
                self._opening = self._scripts.run(
                    self._group.persist(self._look_up), now, "opening global tables"
                )
            if not self._opening.is_done:
                return False
            opening = self._opening
            self._opening = None
            self._open(opening.result(), now.wall)
        remaining = budget
        for copy in self._copies:
            remaining -= copy.read(remaining)
            is_full = copy.size_bytes * len(self._copies) > gathered_bytes
            if not copy.is_written and (copy.is_complete or is_full):
                copy.write()
        missing = sorted({copy.feed.place.topic for copy in self._copies if not copy.is_complete})
        self.trouble = f"loading the global table {', '.join(missing)}" if missing else ""
        self.is_loaded = not missing and not self.is_outdated()
        return remaining < budget

    def _entries(self, partition: TopicPartition, rows: Sequence[RecordRow]) -> dict[bytes, bytes | None]:
        source = self._sources[partition.topic]
        left_out = list[Sequence[Any]]()
        changes = changes_of(source, rows, left_out)
        if left_out:
            report = DropReport(f"at offset {left_out[0][OFFSET]}", len(left_out))
            self._drops.add(str(partition), {"keyless": report})
        return {_FORMAT: source.key.name.encode(), **changes}

    def _look_up(self) -> Steps[TablesOpening]:
        try:
            return (
                yield from look_up_topics(self._group.cluster, list(self._sources), self._storage.checkpoints)
            )
        except ClientError as error:
            self.trouble = str(error)
            raise

    def _open(self, opening: TablesOpening, wall_ms: int) -> None:
        storage = self._storage
        for partition, extent in opening.extents.items():
            source = self._sources[partition.topic]
            checkpoint = storage.checkpoints.get(partition)
            if checkpoint is not None:
                checkpoint = resumed_checkpoint(checkpoint, opening.copies.get(partition), extent, wall_ms)
            if checkpoint is not None and storage.get(partition, _FORMAT) == source.key.name.encode():
                position = checkpoint.offset
                leader_epoch = checkpoint.leader_epoch
            else:
                storage.drop(partition)
                position = extent.start
                leader_epoch = -1
            feed = PartitionFeed(partition, extent.topic_id, position, extent.end, self._codecs, leader_epoch)
            self._copies.append(
                StoreRestoration(storage, feed, extent.end, wall_ms, partial(self._entries, partition))
            )
            self.stores[copy_name(*partition)] = TransactionalStore(storage, partition)
