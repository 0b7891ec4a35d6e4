"""Compares what the replicas of a compacted partition would serve as leaders, from their files alone.

    IS13  replicas with the same last batch have the same committed value of every key, and the same open transactions

Each replica compacts by itself, so their batches differ. This holds for the broker's own topics too.
"""

from collections.abc import Iterator, Sequence

import attrs

from rafka.core.log.compaction.swap import SWAP
from rafka.core.log.directory import IDENTITY
from rafka.core.log.formats.checkpoint import CLEANED_UP_TO, LOG_START, log_start_in
from rafka.core.log.segment import base_offset_of
from rafka.core.record.batch import Batch
from rafka.core.record.builder import Record, records_of
from rafka.core.record.compression import Codecs
from rafka.core.record.marker import marker_of
from rafka.core.replication.follower import whole_batches
from rafka.sim.encryption.oracle import decrypted_segment
from rafka.sim.oracles.allowances import CORRUPT_REPLICA
from rafka.sim.oracles.cluster_ledger import has_damaged
from rafka.sim.oracles.journals import JournalReader
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.world.host import Host


@attrs.frozen
class _StoredReplica:
    """The batches that one host's files have of a partition."""

    host: str
    start: int
    """The log start offset."""
    batches: list[Batch]
    last: tuple[int, int]
    """The leader epoch and the last offset of the last batch."""


def compare_compacted(hosts: Sequence[Host], ledger: Ledger, codecs: Codecs) -> None:
    """Check the most advanced replicas of each partition that a cleaner has visited. Raises: Violation."""
    # The directories with a cleaner checkpoint. The identity file distinguishes topics that had the same name.
    cleaned = {
        (name.partition("/")[0], _content(host, f"{name.partition('/')[0]}/{IDENTITY}"))
        for host in hosts
        for name in host.disk.files
        if name.endswith(f"/{CLEANED_UP_TO}")
    }
    for directory, identity in sorted(cleaned):
        replicas = list(_replicas(hosts, directory, identity, ledger))
        last = max((replica.last for replica in replicas), default=None)
        replicas = [replica for replica in replicas if replica.last == last]
        start = max((replica.start for replica in replicas), default=0)
        served = [_served(replica.batches, start, codecs) for replica in replicas]
        for other, other_served in zip(replicas[1:], served[1:], strict=True):
            ledger.count("IS13")
            if other_served != served[0]:
                extra, missing = sorted(served[0] - other_served), sorted(other_served - served[0])
                raise Violation(
                    "IS13",
                    f"{directory}: only {replicas[0].host} has {extra[:3]}, and only {other.host} has {missing[:3]}",
                )


def _replicas(
    hosts: Sequence[Host], directory: str, identity: bytes, ledger: Ledger
) -> Iterator[_StoredReplica]:
    """Read the replicas that are neither corrupt nor in the middle of replacing segments with their compacted copy."""
    for host in hosts:
        names = host.disk.names_in(directory)
        is_damaged = ledger.allows(CORRUPT_REPLICA, when=has_damaged(host, directory))
        is_swapping = any(name.endswith(SWAP) for name in names)
        if is_damaged or is_swapping or _content(host, f"{directory}/{IDENTITY}") != identity:
            continue
        bases = {name: base for name in names if (base := base_offset_of(name.partition("/")[2])) is not None}
        data = b"".join(decrypted_segment(_content(host, name)) for name in bases)
        if batches := whole_batches(memoryview(data)):
            start = max(min(bases.values()), log_start_in(_content(host, f"{directory}/{LOG_START}")) or 0)
            header = batches[-1][1]
            yield _StoredReplica(host.name, start, batches, (header.leader_epoch, header.last_offset))


def _served(batches: list[Batch], start: int, codecs: Codecs) -> set[str]:
    """Describe the values that a read_committed consumer ends up with, and the transactions that it waits for."""
    committed: list[Record] = []
    pending: dict[int, list[Record]] = {}
    for batch, header in batches:
        if header.last_offset < start:
            continue
        records = [record for record in records_of(batch, codecs) if record.offset >= start]
        if not header.is_transactional:
            committed += records
        elif not header.is_control:
            pending.setdefault(header.producer_id, []).extend(records)
        elif records and (marker := marker_of(header, records[0])) is not None:
            ended = pending.pop(header.producer_id, [])
            committed += ended if marker.is_commit else []
    newest = {
        record.key: record
        for record in sorted(committed, key=lambda record: record.offset)
        if record.key is not None
    }
    values = {
        f"{key[:40]!r} at {record.offset}" for key, record in newest.items() if record.value is not None
    }
    return values | {f"an open transaction of producer {producer_id}" for producer_id in pending}


def _content(host: Host, name: str) -> bytes:
    return bytes(JournalReader(host.disk, durable=False).content(name) or b"")
