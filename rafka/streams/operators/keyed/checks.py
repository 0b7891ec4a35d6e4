"""Detects keys that would silently miss each other in a join or an aggregation.

There are two causes. A key's format may write equal keys differently, or different keys alike (`checked_spelling`).
And two topics may be partitioned differently, by their producers' partitioners or by the order of the fields in their
keys (`PlacementCheck`).

A key's "spelling" is the bytes that it is written as, and its "placing" is the bytes whose hash gives its partition.
`pack_key` returns the form in which stores compare keys. An operation with an `intake` reads a topic.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from enum import Enum
from typing import Any, Final

from rafka.client.partitioner import partition_of
from rafka.core.record.reader import Headers, RecordRow
from rafka.serdes.errors import Unwritable
from rafka.serdes.serde import Serde
from rafka.streams.errors import ProcessingFailed
from rafka.streams.operators.keyed.field_order import FieldOrderCheck
from rafka.streams.operators.keys import Windowed, plain_key
from rafka.streams.operators.operation import Operation
from rafka.streams.operators.packing import pack_key
from rafka.streams.operators.routing.forks import detached
from rafka.streams.stores import ByteStore

SPELLED_KEYS: Final = 20_000
"""How many keys `checked_spelling` remembers before it starts again."""
SPELLED_KEY_BYTES: Final = 512
"""Longer keys are not checked."""
FIRST_RECORDS: Final = 256
"""How many records of a topic are all checked for their partition. After them, one in `SAMPLE_OFFSETS` is."""
SAMPLE_OFFSETS: Final = 512
CONVINCING_KEYS: Final = 32
"""This many keys are all in the partitions of Java's partitioner by chance at most once in four billion times."""


def _written_alike(key: Any, other_key: Any, written: bytes) -> Unwritable:
    return Unwritable(
        f"the keys {key!r:.60} and {other_key!r:.60} differ, and are both written as {written!r:.60}: "
        "give all keys one type"
    )


def checked_spelling(spell: Callable[[Any], bytes]) -> Callable[[Any], bytes]:
    """Wrap a key encoder for one task. It raises if, among recent keys, equal bytes and equal keys do not coincide."""
    keys: dict[bytes, Any] = {}  # finds different keys with one spelling
    spellings: dict[Any, bytes] = {}  # finds equal keys with two spellings, such as 1 and 1.0

    def checked(key: Any) -> bytes:
        written = spell(key)
        kind = type(key)
        if kind is Windowed or len(written) > SPELLED_KEY_BYTES:
            return written
        if kind is not str and isinstance(key, Enum):
            _check_member(key)
        earlier_key = keys.get(written)
        if earlier_key is None:
            if len(keys) >= SPELLED_KEYS:
                keys.clear()
                spellings.clear()
            keys[written] = key if kind is str else _noted(detached(key), written)
        elif (type(earlier_key) is not kind or earlier_key != key) and pack_key(earlier_key) != pack_key(key):
            raise _written_alike(earlier_key, key, written)
        return written

    def _check_member(member: Enum) -> None:
        """Check an enum member's plain value too, since the default format spells the two differently."""
        written = spell(plain_key(member))
        earlier_key = keys.setdefault(written, member)
        if pack_key(earlier_key) != pack_key(member):
            raise _written_alike(earlier_key, member, written)

    def _noted(key: Any, written: bytes) -> Any:
        """Remember how a key was written, and return the key. Raises Unwritable if an equal key had other bytes."""
        try:
            earlier_bytes = spellings.setdefault(tuple(key) if type(key) is list else key, written)
        except TypeError:  # the key is not hashable
            earlier_bytes = spellings.setdefault((None, pack_key(key)), written)
        if earlier_bytes != written:
            raise Unwritable(
                f"two keys are equal, and are written as {earlier_bytes!r:.60} and as {written!r:.60}: "
                "give all keys one type and one form"
            )
        return key

    return checked


class _Sampler:
    """Chooses the records of one topic that are checked."""

    def __init__(self) -> None:
        self._checked = self._next_offset = 0

    def sample(self, rows: Sequence[RecordRow]) -> Sequence[RecordRow]:
        if not rows:
            return ()
        first_offset = rows[0][4]
        if self._checked >= FIRST_RECORDS and first_offset < self._next_offset:
            return ()
        self._next_offset = first_offset + SAMPLE_OFFSETS
        chosen = rows[: max(FIRST_RECORDS - self._checked, 1)]
        self._checked += len(chosen)
        return chosen


class _Source:
    """What `PlacementCheck` knows about one source topic."""

    def __init__(self, key: Serde[Any], topic: str) -> None:
        self.key = key
        self.encode = key.encoder(topic, "key")
        self.peers: set[str] = set()
        """The topics whose records meet this topic's by key."""
        self.store = ""
        """The name of a store of this topic's records that may be queried by key, or empty."""
        self.placed: set[bytes] = set()
        """Distinct keys that were found in the expected partition."""
        self.complaint = ""
        """Describes the first key that was in an unexpected partition, or is empty."""

    def placing(self, raw_key: bytes, headers: Headers) -> bytes | None:
        """Return the bytes by which the topology would partition a key, or None if the key is unreadable."""
        if self.key.encoder_of_subject and not self.peers:
            return raw_key  # writing would register a schema
        try:
            return self.encode(self.key.decode(self.key.whole(raw_key, headers, "key")))
        except (ValueError, TypeError):
            return None


def _readers_above(operation: Operation) -> list[Operation]:
    if operation.intake:
        return [operation]
    return list(
        dict.fromkeys(reader for outlet in operation.inputs for reader in _readers_above(outlet.operation))
    )


class PlacementCheck:
    """Samples the keys of the source topics that a task assumes to be partitioned by key.

    It is an error if a misplaced key is in a store whose queries by key would miss it, or if the records must meet
    those of a topic that is partitioned differently.
    """

    def __init__(
        self,
        operations: Mapping[Operation, str],
        topics: Mapping[Operation, str],
        partition: int,
        partitions: Mapping[str, int],
        stores: Mapping[str, ByteStore],
    ) -> None:
        self._partition = partition
        self._partitions = partitions
        self._sources: dict[str, _Source] = {}
        self._samplers: dict[str, _Sampler] = defaultdict(_Sampler)
        self._field_orders = FieldOrderCheck(self._is_placed)
        for operation, name in operations.items():
            if not operation.store and operation.kind != "join":
                continue
            readers = _readers_above(operation)
            inputs = [topics[reader] for reader in readers]
            needs_keys = operation.kind not in ("process", "map_async")  # these may not care for keys
            for reader in readers:
                topic = topics[reader]
                if partitions.get(topic, 1) <= 1:
                    continue
                if needs_keys:
                    self._watch_field_order(reader, topic, inputs, stores[name] if operation.store else None)
                if not reader.is_repartition:
                    queried_store = name if _may_be_queried(operation, operations) else ""
                    self._watch_partitioner(reader, topic, inputs if needs_keys else [], queried_store)

    def _watch_field_order(
        self, reader: Operation, topic: str, peers: list[str], store: ByteStore | None
    ) -> None:
        """Watch a topic that is partitioned by JSON text, in which the order of a key's fields changes its hash.

        `store` remembers the order across restarts. That is not done for a repartition topic, whose order a new version
        of the topology may mend.
        """
        assert reader.intake is not None
        if reader.intake.is_placed_as_json:
            self._field_orders.watch(
                topic, reader.intake.key.decode, peers, None if reader.is_repartition else store
            )

    def _watch_partitioner(self, reader: Operation, topic: str, peers: list[str], queried_store: str) -> None:
        """Watch a source topic, whose producers may use another partitioner than the topology does."""
        assert reader.intake is not None
        source = self._sources.setdefault(topic, _Source(reader.intake.key, topic))
        source.peers |= set(peers) - {topic}
        if queried_store:
            source.store = queried_store

    def sample(self, topic: str, rows: Sequence[RecordRow], warn: Callable[[str], None]) -> None:
        """Check some of the records that are about to be processed. Raises ProcessingFailed."""
        if topic in self._sources or topic in self._field_orders:
            chosen = self._samplers[topic].sample(rows)
            if chosen and topic in self._sources:
                self._check_partitions(topic, chosen)
            if topic in self._field_orders:
                self._field_orders.check(topic, chosen, warn)

    def _check_partitions(self, topic: str, rows: Sequence[RecordRow]) -> None:
        source = self._sources[topic]
        for raw_key, _, headers, _, offset in rows:
            if source.complaint or raw_key is None:
                continue
            placing = source.placing(raw_key, headers)
            if placing is None:
                continue
            source.complaint = self._complaint(source, topic, raw_key, placing, offset)
        for sampled in self._sources.values():
            if not sampled.complaint:
                continue
            if peer := next(filter(self._is_placed, sorted(sampled.peers)), None):
                harm = f"it would miss the records of {peer}"
            elif sampled.store:
                harm = f"queries of {sampled.store} by key would miss it"
            else:
                continue
            raise ProcessingFailed(
                f"{sampled.complaint}, so {harm}. Call .repartition() on its stream or table, or write it as Java's "
                "producer does (for librdkafka: partitioner=murmur2_random)"
            )

    def _complaint(self, source: _Source, topic: str, raw_key: bytes, placing: bytes, offset: int) -> str:
        """Return a message if a key is not in the partition where the topology would put it, and otherwise ""."""
        proper = partition_of(placing, self._partitions[topic])
        if proper == self._partition:
            if len(source.placed) < CONVINCING_KEYS:
                source.placed.add(placing)
            return ""
        # A rebuilt topic still has its records from before it grew, and tombstones for them. Another partitioner shows
        # in the last partition, which no smaller count explains.
        smaller_counts = range(self._partition + 1, self._partitions[topic])
        if not source.peers and any(
            partition_of(placing, count) == self._partition for count in smaller_counts
        ):
            return ""
        other_bytes = "" if placing == raw_key else f", as the topology writes it ({placing!r:.60}),"
        return (
            f"The key {raw_key!r:.60} at offset {offset} of {topic} is in partition {self._partition}, "
            f"and{other_bytes} belongs in {proper}"
        )

    def _is_placed(self, topic: str) -> bool:
        """Return whether a topic is known to be partitioned as the topology expects. An internal topic always is."""
        source = self._sources.get(topic)
        return source is None or (len(source.placed) >= CONVINCING_KEYS and not source.complaint)


def _may_be_queried(operation: Operation, operations: Collection[Operation]) -> bool:
    """Return whether a store may be queried, and is not just a table on its way to a repartition."""
    if not operation.store or operation.store.layout == "private":
        return False
    readers = [other for other in operations if any(outlet.operation is operation for outlet in other.inputs)]
    return bool(operation.name) or not readers or not all(other.is_repartition for other in readers)
