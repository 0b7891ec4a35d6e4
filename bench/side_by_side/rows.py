"""The loads of the table and their goals, which are ratios of Rafka's figure to Apache Kafka's."""

from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Row:
    """One load. kind: a method of `Loads`. goal: for the throughput, at least; for a latency, at most.

    records: in a batch, in a transaction or, for a latency and an application, in a second.
    client: an application's library, which is franz-go, librdkafka or Java.
    commit_interval_ms: between the commits of an application's transactions, or 0 without transactions.
    """

    name: str
    title: str
    kind: str
    goal: float | None = None
    cpu_goal: float | None = None
    connections: int = 1
    in_flight: int = 1
    records: int = 1
    fetch_bytes: int = 1 << 20
    nodes: int = 1
    is_synced: bool = False
    partitions: int = 1
    value_bytes: int = 1000
    codec: str = "none"
    has_fetch_sessions: bool = True
    client: str = "franz-go"
    commit_interval_ms: int = 0
    is_secure: bool = False

    @property
    def needs_java(self) -> bool:
        return self.kind == "transactions" or self.client == "Java"


def application(name: str, partitions: int, rate: int = 10_000, **more) -> Row:
    """Four idempotent producers send keyed records at a fixed rate, while a group of two follows and commits."""
    return at_rate(Row(name, "", "application", connections=4, partitions=partitions, **more), rate)


def at_rate(row: Row, rate: int) -> Row:
    """Return an application's row with this many records a second, and with a title that says so."""
    parts = [
        f"{row.partitions:,} partition{'s' if row.partitions > 1 else ''}",
        f"{rate:,} records/s of {row.value_bytes:,} bytes",
    ]
    if row.codec != "none":
        parts.append(row.codec)
    if not row.has_fetch_sessions:
        parts.append("no fetch sessions")
    if row.commit_interval_ms:
        parts.append(f"transactions of {row.commit_interval_ms} ms")
    if row.is_secure:
        parts.append("TLS and ACLs")
    if row.client != "franz-go":
        parts.append(f"{row.client} clients")
    if row.nodes > 1:
        parts.append(f"{row.nodes} replicas")
    return replace(row, title=", ".join(parts), records=rate)


APPLICATIONS = [
    application("app-1p", 1, goal=1.1, cpu_goal=0.6),
    application("app-16p", 16, goal=1, cpu_goal=0.5),
    application("app-100p", 100, goal=1, cpu_goal=0.4),
    application("app-1000p", 1000, goal=1, cpu_goal=0.5),
    application("app-quiet", 100, 1000, goal=1, cpu_goal=0.5),
    application("app-busy", 16, 100_000, goal=1, cpu_goal=0.7, value_bytes=200),
    application("app-zstd", 16, 50_000, goal=1, cpu_goal=0.7, value_bytes=200, codec="zstd"),
    application("app-no-sessions", 100, goal=1, cpu_goal=0.4, has_fetch_sessions=False),
    application("app-transactions", 16, goal=1, cpu_goal=1, commit_interval_ms=100),
    application("app-librdkafka", 16, goal=1, cpu_goal=1, client="librdkafka"),
    application("app-java", 16, goal=1, cpu_goal=1, client="Java"),
    application("app-secure", 16, goal=1, cpu_goal=1, is_secure=True),
    application("app-replicated", 16, 2000, goal=1, cpu_goal=0.45, nodes=3),
]
"""The goals limit the median and the CPU time of the compiled build with fsync. The pure build only has to keep up."""
P99_GOAL = 1
"""The most for the 99th percentile of every application."""
KEEPS_UP_GOAL = 0.95
"""The least share of the offered rate, counting the time until the last record has arrived."""

# At a higher rate, three nodes and the load would compete for two cores.
FSYNC_COSTS = [application(f"fsync-cost-{n}p", n, 1000, nodes=3) for n in (16, 100)]
FSYNC_COST_GOAL = 1.33
"""The most for the median with fsync, against that with flush=os."""

KIB_16 = {"records": 15, "in_flight": 5}
MIB_1 = {"records": 1000, "in_flight": 5}
ROWS = [
    Row("small-32", "32 connections, one 100-byte record each", "small", 2, 0.35, connections=32),
    Row("small-8", "8 connections", "small", 1.5, 0.5, connections=8),
    Row("small-1", "one connection", "small", 1.3, 0.75),
    Row("small-8x8", "8 connections, 8 in flight each", "small", 4, 0.17, connections=8, in_flight=8),
    Row("produce-16k", "16 KiB batches produced", "produce", 3, 0.4, **KIB_16),
    Row(
        "fetch-16k", "16 KiB batches fetched one at a time", "fetch", 1.2, 0.9, fetch_bytes=16 << 10, **KIB_16
    ),
    Row("fetch-16k-by-1m", "16 KiB batches fetched 1 MiB at a time", "fetch", 1.2, 0.9, **KIB_16),
    Row("produce-1m", "1 MiB batches produced", "produce", 3, 0.4, **MIB_1),
    Row("fetch-1m", "1 MiB batches fetched", "fetch", 1.5, 0.8, **MIB_1),
    Row(
        "fsync",
        "fsync before the response, 64 connections",
        "small",
        15,
        0.12,
        connections=64,
        is_synced=True,
    ),
    *(
        Row(f"latency-{n}", f"end to end at {n:,} records/s", "latency", 0.6, records=n)
        for n in (1000, 10_000)
    ),
    *(
        Row(
            f"transactions-{n}",
            f"{n}-record transactions, 16 producers",
            "transactions",
            1.5,
            0.5,
            16,
            records=n,
        )
        for n in (1, 10, 100)
    ),
    Row("replicated-32", "three replicas, 32 connections", "small", 3, 0.3, connections=32, nodes=3),
    Row("replicated-16k", "three replicas, 16 KiB batches", "produce", 2.5, 0.4, nodes=3, **KIB_16),
]
SYNCED_REDIS_GOAL = 1.2
START_MS_GOAL = 150
IDLE_MIB_GOAL = 32
