"""The formula of docs/internals/benchmarks.md: from a load to the work of the brokers, and from that work to machines.

Sizes are in bytes, rates are per second, and a MB is 1,000,000 bytes.
"""

from dataclasses import dataclass, field, fields
from math import ceil
from typing import Any

MB = 1_000_000
MIB = 1 << 20
HOUR_S = 3600
BATCH_HEADER_BYTES = 61
RECORD_OVERHEAD_BYTES = 10
"""The lengths, the offset delta and the timestamp delta of a record."""
FETCH_CYCLE_S = 0.005
"""The assumed time from one fetch response until the same reader's next fetch has arrived."""
UPLOAD_US_PER_MB = 1700
"""An assumption: an upload to the object store costs as much as a measured read from it (1.8 s per GiB)."""

WAKE_UP = "wake-up"
"""The further work for a request that finds its broker at rest: a sync of its own, and cold processor caches."""
WAKE_UP_S = 0.003
"""The requests that arrive this soon after a wake-up share it, although the broker mostly waits meanwhile.

Of 0.3, 1 and 3 ms, this fits the calibration loads best.
"""

CPU_TARGET = 0.6
DISK_TARGET = 0.8
"""The share of its core and of its disk that a broker may use, even while one machine is down."""
REPLICAS_PER_BROKER_MAX = 10_000
"""The controller changes all partitions of a failed broker in one turn, which must stay well below two seconds."""
MACHINES_MAX = 1000
COMBINED_MAX = 7
"""The number of brokers up to which some of them are also the controllers."""

SINGLE_BROKER_BYTES = 40 * MIB
CLUSTER_NODE_BYTES = 64 * MIB
"""The memory of a broker with few partitions under the calibration loads, alone and as a node of a cluster."""
REPLICA_BYTES = 5100
OBJECT_BYTES = 400
"""The measured memory of a replica, and at its peak of a tiered object (docs/internals/benchmarks.md)."""
PRODUCER_STATE_BYTES = 1000
"""An allowance for what a replica remembers of one producer."""
BUFFER_BYTES = (256 + 16) * MIB
"""The defaults of queued.max.request.bytes and of the write-behind buffers."""
CHUNK_CACHE_BYTES = 128 * MIB
PAGE_CACHE_S = 30
"""Consumers that are at most this far behind read from the page cache."""
SEGMENT_BYTES = 1 << 30
SEGMENT_HOURS = 168
INDEX_SHARE = 0.005


class SizingError(Exception):
    """A load is invalid, no cluster can carry it, or it cannot be measured."""


def _option(text: str, **default: Any) -> Any:
    return field(metadata={"help": text}, **default)


@dataclass(frozen=True)
class Load:
    """What the clients of a cluster do. Each field is an option of the command line."""

    records: int = _option("records a second, of all producers together")
    record_bytes: int = _option("the mean size of a record's key, value and headers, after compression")
    partitions: int = _option("the partitions that receive the records")
    replicas: int = _option("the replication factor", default=3)
    producers: int = _option("the number of producers", default=4)
    linger_ms: int = _option("the producers' linger.ms", default=5)
    batch_bytes: int = _option("the producers' batch.size", default=16_384)
    keyless: bool = _option(
        "the records have no keys, so a producer fills one batch at a time", default=False
    )
    groups: int = _option("the consumer groups that each read every record", default=1)
    members: int = _option("the consumers in each group", default=2)
    retention_hours: int = _option("how long records are kept", default=168)
    local_hours: int = _option("for tiered topics: how long records stay on the brokers' disks", default=0)

    def __post_init__(self) -> None:
        for option in fields(self):
            lowest = 0 if option.name in ("linger_ms", "keyless", "groups", "local_hours") else 1
            if getattr(self, option.name) < lowest:
                raise SizingError(f"--{option.name.replace('_', '-')} must be at least {lowest}")
        if self.local_hours > self.retention_hours:
            raise SizingError("--local-hours must not be more than --retention-hours")

    @property
    def is_tiered(self) -> bool:
        return self.local_hours > 0


@dataclass(frozen=True)
class Traffic:
    """The requests, batches and bytes that a load causes in one second, in the whole cluster."""

    produce_requests: float
    batches: float
    stored_bytes: float
    """The size of the batches, counted once."""
    consumer_fetches: float
    follower_fetches: float
    followers: int
    """The number of running followers of each partition."""


def traffic_of(load: Load, brokers: int) -> Traffic:
    """Estimate how the clients batch their records, if the partitions are spread evenly over the brokers."""
    leaders = min(brokers, load.partitions)
    partitions_per_leader = load.partitions / leaders
    record_bytes = load.record_bytes + RECORD_OVERHEAD_BYTES
    batch_capacity = max(1, (load.batch_bytes - BATCH_HEADER_BYTES) // record_bytes)

    # A producer sends a broker one request when the first record has waited for linger.ms, or a batch is full.
    open_batches = 1 if load.keyless else partitions_per_leader
    rate_per_connection = load.records / load.producers / (1 if load.keyless else leaders)
    request_records = min(1 + rate_per_connection * load.linger_ms / 1000, open_batches * batch_capacity)
    # Keys spread a request's records at random, and each partition that gets a record has a batch.
    touched_partitions = open_batches * (1 - (1 - 1 / open_batches) ** request_records)
    request_batches = max(touched_partitions, request_records / batch_capacity)
    requests = load.records / request_records
    batches = requests * request_batches

    def fetches(readers: float, copies: int) -> float:
        """Return the fetches of a number of readers at each leader, who share `copies` copies of its records."""
        if not copies:
            return 0.0
        # A reader waits for a request that writes to one of its partitions, and then needs a cycle to ask again.
        arrivals = requests / leaders * (1 - (1 - copies / readers) ** request_batches)
        return leaders * readers / (1 / arrivals + FETCH_CYCLE_S)

    followers = min(load.replicas, brokers) - 1
    return Traffic(
        produce_requests=requests,
        batches=batches,
        stored_bytes=load.records * record_bytes + batches * BATCH_HEADER_BYTES,
        consumer_fetches=load.groups * fetches(min(load.members, partitions_per_leader), 1),
        follower_fetches=fetches(min(brokers - 1, partitions_per_leader * followers), followers),
        followers=followers,
    )


def work_of(load: Load, brokers: int) -> dict[str, float]:
    """Return how much of each kind of work the whole cluster does in one second."""
    traffic = traffic_of(load, brokers)
    megabytes = traffic.stored_bytes / MB
    requests = traffic.produce_requests + traffic.consumer_fetches + traffic.follower_fetches
    return {
        WAKE_UP: brokers / (brokers / requests + WAKE_UP_S),
        "produce request": traffic.produce_requests,
        "produced batch": traffic.batches,
        "produced record": load.records,
        "produced MB": megabytes,
        "consumer's fetch": traffic.consumer_fetches,
        "consumed batch": traffic.batches * load.groups,
        "consumed MB": megabytes * load.groups,
        "follower's fetch": traffic.follower_fetches,
        "replicated batch": traffic.batches * traffic.followers,
        "replicated MB": megabytes * traffic.followers,
    }


def cores_of(load: Load, brokers: int, costs_us: dict[str, float]) -> float:
    """Return the CPU seconds that all brokers together use in one second. `costs_us` prices each kind of work."""
    work = work_of(load, brokers)
    upload_us = work["produced MB"] * UPLOAD_US_PER_MB if load.is_tiered else 0
    return (sum(amount * costs_us[kind] for kind, amount in work.items()) + upload_us) / 1e6


def broker_memory(load: Load, brokers: int) -> float:
    """Return the memory of one broker's process while no buffer is filled."""
    replicas = load.partitions * load.replicas / brokers
    base_bytes = CLUSTER_NODE_BYTES if brokers > 1 else SINGLE_BROKER_BYTES
    return base_bytes + replicas * (REPLICA_BYTES + load.producers * PRODUCER_STATE_BYTES)


@dataclass(frozen=True)
class Cluster:
    """A cluster for a load. The resources are those of one machine, while as many are down as may be."""

    machines: int
    workers: int
    """The number of brokers on each machine."""
    controllers: int
    """The number of separate controllers."""
    traffic: Traffic
    busy_share: float
    """The share of its core that a broker uses."""
    cores: int
    process_bytes: float
    page_cache_bytes: float
    disk_bytes: float
    received_bytes: float
    """The bytes that a machine receives in a second, which it also writes to its logs."""
    sent_bytes: float
    store_bytes: float
    """The size of the records in the object store, for the whole cluster."""


def cluster_for(load: Load, workers: int, costs_us: dict[str, float]) -> Cluster:
    """Return the smallest cluster that carries a load, also without one of its machines if there are replicas."""
    if workers < 1:
        raise SizingError("--workers must be at least 1")
    spare = int(load.replicas > 1)
    for machines in range(load.replicas, MACHINES_MAX + 1):
        brokers = (machines - spare) * workers
        if load.partitions * load.replicas > brokers * REPLICAS_PER_BROKER_MAX:
            continue
        busy_share = max(_busy_share(load, size, costs_us) for size in (brokers, machines * workers))
        if busy_share <= CPU_TARGET:
            return _cluster(load, machines, workers, machines - spare, busy_share)
        if brokers >= load.partitions:
            raise SizingError(
                f"{load.partitions} partitions cannot spread this load: use more, or larger batches"
            )
    raise SizingError(
        f"this load needs more than {MACHINES_MAX} machines: use larger batches, fewer partitions, or more workers"
    )


def _busy_share(load: Load, brokers: int, costs_us: dict[str, float]) -> float:
    """Return the share of its core that a broker uses. Brokers beyond the number of partitions relieve no leader."""
    useful_brokers = min(brokers, max(load.partitions, load.replicas))
    return cores_of(load, useful_brokers, costs_us) / min(brokers, load.partitions)


def _cluster(load: Load, machines: int, workers: int, running: int, busy_share: float) -> Cluster:
    """Divide a load among the machines that are running."""
    traffic = traffic_of(load, running * workers)
    rate = traffic.stored_bytes
    copies_sent = load.replicas - 1 + load.groups + int(load.is_tiered)

    # Retention deletes whole segments, so each replica holds up to one segment more than its hours.
    partition_rate = rate / load.partitions
    segment_bytes = min(SEGMENT_BYTES, partition_rate * SEGMENT_HOURS * HOUR_S)
    replica_bytes = partition_rate * (load.local_hours or load.retention_hours) * HOUR_S + segment_bytes
    # A machine has at most one replica of a partition, so only a cluster with machines to spare replaces any.
    replicas_per_machine = load.partitions * load.replicas / max(running, load.replicas)

    store_bytes = rate * load.retention_hours * HOUR_S if load.is_tiered else 0
    process_bytes = workers * (broker_memory(load, running * workers) + BUFFER_BYTES)
    if load.is_tiered:
        process_bytes += workers * CHUNK_CACHE_BYTES + store_bytes / segment_bytes * OBJECT_BYTES

    received_bytes = partition_rate * replicas_per_machine
    return Cluster(
        machines=machines,
        workers=workers,
        controllers=3 if machines > 1 and machines * workers > COMBINED_MAX else 0,
        traffic=traffic,
        busy_share=busy_share,
        cores=workers + ceil(workers / 4),  # the kernel's threads for disks and the network need cores too
        process_bytes=process_bytes,
        page_cache_bytes=received_bytes * PAGE_CACHE_S,
        disk_bytes=replicas_per_machine * replica_bytes * (1 + INDEX_SHARE) / DISK_TARGET,
        received_bytes=received_bytes,
        sent_bytes=rate * copies_sent / running,
        store_bytes=store_bytes,
    )
