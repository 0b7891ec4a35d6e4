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
    "core/node": "broker_client context hooks log_events node partition_events partitions purgatory",
    "core/node/receipts": "keeper prover",
    "core/node/replicas": "alter_partition fetcher manager",
    "core/node/requests": "delayed_fetch fetch fetch_results produce produce_fast_path repeated_fetches",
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
    MODULES |= {"io": "clock", "io/drivers": "engine ring sockets uring", "io/storage": "disk files"}
PATHS = [f"rafka/{package}/{name}.py" for package, names in MODULES.items() for name in names.split()]

INTERPRETED_BASES = {"Server"}
"""The compiled classes that interpreted code may derive from. Their methods are slower to call."""
