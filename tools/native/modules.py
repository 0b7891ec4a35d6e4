"""The modules that are compiled: those on the way of each produce, fetch, transaction, receipt or replicated batch."""

import sys

MODULES = {
    "core": "counters effects events grouping machine plain_produce script types",
    "core/coordinator/group": "partitioner",
    "core/coordinator/transaction": "markers metadata requests service shard transitions",
    "core/history": "store",
    "core/log": "appender epochs log producers roll segment state traffic transactions writer",
    "core/log/compaction": "removals",
    "core/log/journal": "journal queue",
    "core/log/read": "index_cache offsets search segment_reader tail time_scan",
    "core/message": "wire",
    "core/node": "broker_client context free_space hooks log_events node partition_events partitions purgatory",
    "core/node/receipts": "keeper prover",
    "core/node/replicas": "alter_partition fetcher manager",
    "core/node/requests": (
        "delayed_fetch fetch fetch_fast_path fetch_results partition_reader produce produce_fast_path produce_waiters "
        "repeated_fetches replica_fetch_fast_path wide_fetches"
    ),
    "core/node/routing": "produce_messages router",
    "core/node/transactions": "markers verifier writes",
    "core/node/validation": "acceptance backlog division sampler validator",
    "core/receipts": "batches merkle tree",
    "core/record": "batch hashing marker reader stream validate values varint",
    "core/replication": "fetch_session follower isr leader partition throttle",
    "net": "frame memory_pool peers server",
    "net/kafka": "codes fetch meter plain_produce produce replica_fetch request_order session",
    "net/native": (
        "append_scanner command_reader connection cursor feed plain_append scanned_records session "
        "shared_batches syntax transport"
    ),
    "observe": "tally",
}
if sys.platform == "linux":  # these use calls that other systems lack
    MODULES |= {
        "io": "clock",
        "io/drivers": "engine ring sockets uring",
        "io/storage": "disk files write_behind",
    }

SIMULATOR_MODULES = {
    "client/batches": "fetch",
    "client/network": "link network_client topology",
    "core/metadata/nodes": "clock_majority",
    "core/node": "disk_watchdog services",
    "core/node/cluster": "broker_liveness clock_skew forwarder membership request_checks",
    "core/node/quorum": "raft_manager",
    "core/raft": "follower leader",
    "core/raft/wire": "requests responses",
    "net/kafka": "client_session",
    "sim": "faults random_streams",
    "sim/chaos": "host_faults",
    "sim/clients": "library_driver",
    "sim/oracles": "memory_audit monitor monitored_broker node_probe replication views",
    "sim/world": "broker disk disk_scheduler host_link network process trace world",
}
"""The further modules of the build for sweeps: those in which a simulated cluster spends most of its remaining time."""


def _paths_of(modules: dict[str, str]) -> list[str]:
    return [f"rafka/{package}/{name}.py" for package, names in modules.items() for name in names.split()]


PATHS = _paths_of(MODULES)
SIMULATOR_PATHS = _paths_of(SIMULATOR_MODULES)

INTERPRETED_BASES = {
    "CheckedBroker",
    "ClusterClock",
    "EffectHook",
    "RandomStream",
    "Server",
    "SimDisk",
    "World",
}
"""The compiled classes that interpreted code may derive from. Their methods are slower to call."""
