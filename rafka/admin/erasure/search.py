"""Reads a whole topic, to find where the wanted keys occur and how they are spelled.

The *wanted keys* are those that the user has asked to erase, and a key's *position* is its index in that list. The
*spellings* of a key are its different byte forms, such as one for each version of its schema. The search also samples
the other keys: if a program's output has keys that its inputs lack, the person may have another key there.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from math import inf
from typing import Final

from rafka.admin.erasure.matching import KeyMatch, KeyMatcher
from rafka.client.blocking.session import ClusterSession
from rafka.client.configs import config_values, skip_refused
from rafka.client.network.topology import metadata_request
from rafka.client.offsets import TopicPartition
from rafka.client.reports.topic_scan import offset_ranges, scan_batches, scan_topic
from rafka.client.script import call
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.resource_types import TOPIC
from rafka.core.record.reader import RecordRow
from rafka.core.security.acl.model import AclOperation, is_allowed
from rafka.net.compression import Compression

SAMPLE_KEYS_MAX: Final = 10_000


def is_compacted(cluster: ClusterSession, topic: str) -> bool:
    """Whether a topic is compacted, or may be so because the user cannot see its settings. Raises RafkaError."""
    settings = cluster.perform(
        lambda _: config_values(TOPIC, [topic], ["cleanup.policy"], on_refusal=skip_refused)
    )
    return settings.get(topic, {}).get("cleanup.policy") != "delete"


def may_read(cluster: ClusterSession, topic: str) -> bool:
    """Whether the user may read a topic. Trying it would put a denial into the audit log. Raises RafkaError."""
    request = metadata_request([topic])
    request.include_topic_authorized_operations = True
    (metadata,) = cluster.perform(lambda _: call(request, MetadataResponse)).topics
    return is_allowed(AclOperation.READ, metadata.topic_authorized_operations)


def stored_records(cluster: ClusterSession, topic: str) -> Iterator[tuple[TopicPartition, RecordRow]]:
    """Yield all records of a topic, including those of open and aborted transactions. Raises RafkaError."""
    return scan_topic(cluster.perform, topic, Compression())


class KeySample:
    """The hashes of a topic's keys that lie below a limit. Two topics with the same keys have the same sample."""

    def __init__(self) -> None:
        self.limit = 1 << 64
        self.hashes: set[int] = set()

    def add(self, identities: Iterable[object]) -> None:
        self.hashes.update(filter(self.limit.__gt__, map(abs, map(hash, identities))))
        while len(self.hashes) > SAMPLE_KEYS_MAX:
            self.limit //= 2
            self.hashes = set(filter(self.limit.__gt__, self.hashes))

    def foreign_share(self, origins: "list[KeySample]") -> float:
        """Estimate the share of these keys that none of the other topics has."""
        limit = min(sample.limit for sample in (self, *origins))
        compared = {key_hash for key_hash in self.hashes if key_hash < limit}
        foreign = compared.difference(*(sample.hashes for sample in origins))
        return len(foreign) / len(compared) if compared else 0


class TopicSearch:
    """The occurrences of the wanted keys in one topic."""

    def __init__(self) -> None:
        self.spellings: set[bytes] = set()
        self.records: Counter[int] = Counter()
        """The number of records of each wanted key, by the key's position."""
        self.record_count = 0
        self.last_offsets: dict[TopicPartition, int] = {}
        """The offset of the last matching record, in each partition that has one."""
        self.undeleted: set[tuple[TopicPartition, bytes]] = set()
        """The partition and spelling of each matching key whose last record is no tombstone."""
        self.tombstones: dict[tuple[TopicPartition, bytes], int] = {}
        """The offset of the last tombstone of each matching key, by partition and spelling."""
        self.similar_count = 0
        """The number of records whose key resembles a wanted one (`DocumentIndex.resembles`)."""
        self.unreadable: Counter[str] = Counter()
        """The number of records whose key could not be decoded, by the reason."""
        self.total_count = self.keyless_count = 0
        self.sample = KeySample()
        self.complete_since_ms: float = 0
        """The time since which no record has expired or been trimmed, or 0 if none ever has."""

    def note(
        self, match: KeyMatch, partition: TopicPartition, offset: int, key: bytes, *, is_tombstone: bool
    ) -> None:
        """Count a record whose key has been compared."""
        self.similar_count += match.is_similar
        if match.problem:
            self.unreadable[match.problem] += 1
        if match.positions:
            self.spellings.add(key)
            self.records.update(match.positions)
            self.record_count += 1
            self.last_offsets[partition] = offset
            if is_tombstone:
                self.undeleted.discard((partition, key))
                self.tombstones[partition, key] = offset
            else:
                self.undeleted.add((partition, key))

    def foreign_share(self, origins: list[KeySample]) -> float:
        """Estimate the share of the records that have no key, or one that the other topics lack."""
        keyless_share = self.keyless_count / (self.total_count or 1)
        return keyless_share + (1 - keyless_share) * self.sample.foreign_share(origins)


def search_topic(cluster: ClusterSession, topic: str, matcher: KeyMatcher) -> TopicSearch:
    """Read a topic from its start to its present end. Raises RafkaError."""
    search = TopicSearch()
    first_times_ms: dict[TopicPartition, int] = {}
    for partition, rows in scan_batches(cluster.perform, topic, Compression()):
        _, _, _, first_time_ms, _ = rows[0]
        # At least 1, because a `complete_since_ms` of 0 means that nothing was deleted.
        first_times_ms.setdefault(partition, max(first_time_ms, 1))
        keyed = [row for row in rows if row[0] is not None]
        search.total_count += len(rows)
        search.keyless_count += len(rows) - len(keyed)
        candidates, identities = matcher.sift(keyed)
        for key, value, headers, _, offset in candidates:
            assert key is not None
            match = matcher.match(topic, key, headers)
            search.note(match, partition, offset, key, is_tombstone=value is None)
            # Wanted keys stay out of the sample. An earlier run may have erased them from the program's input, and
            # they would then look like changed keys.
            if not match.positions:
                identities.append(match.identity)
        search.sample.add(identities)
    shortened = [
        partition for partition, offsets in cluster.perform(offset_ranges, topic).items() if offsets.start
    ]
    search.complete_since_ms = max((first_times_ms.get(partition, inf) for partition in shortened), default=0)
    return search
