"""The modules that are compiled: those that every produce, fetch or replicated batch runs through."""

import sys

MODULES = {
    "core": "counters effects events machine plain_produce script types",
    "core/log": "appender epochs log producers roll segment state traffic writer",
    "core/log/read": "index_cache offsets search segment_reader tail time_scan",
    "core/node": "node partition_events partitions purgatory router",
    "core/node/replicas": "alter_partition fetcher manager",
    "core/node/requests": "fetch fetch_results produce",
    "core/node/validation": "backlog sampler validator",
    "core/record": "batch stream validate varint",
    "core/replication": "fetch_session follower idle_partitions isr leader partition throttle",
    "net": "frame memory_pool peers server",
    "net/kafka": "codes fetch meter plain_produce produce request_order session",
    "observe": "tally",
}
if sys.platform == "linux":  # these use calls that other systems lack
    MODULES |= {"io": "clock", "io/drivers": "engine sockets", "io/storage": "disk"}
PATHS = [f"rafka/{package}/{name}.py" for package, names in MODULES.items() for name in names.split()]

INTERPRETED_BASES = {"Server"}
"""The compiled classes that interpreted code may derive from. Their methods are slower to call."""
