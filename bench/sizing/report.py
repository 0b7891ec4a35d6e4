"""The texts that the commands print, and that the manual shows."""

from bench.sizing.calibration import Measurement
from bench.sizing.formula import INDEX_SHARE, MB, MIB, Cluster, broker_memory, cores_of, traffic_of

GB = 1e9
GIB = 1 << 30
FEW_MACHINES = 3
SMALL_BATCH_BYTES = 4000


def of_cluster(cluster: Cluster) -> str:
    """Describe a cluster and one of its machines."""
    traffic = cluster.traffic
    machines = f"{cluster.machines}, with {cluster.machines * cluster.workers} brokers"
    if cluster.controllers:
        machines += f"; and {cluster.controllers} for controllers"
    process_gib, cache_gib = cluster.process_bytes / GIB, cluster.page_cache_bytes / GIB
    received_mb, sent_mb = cluster.received_bytes / MB, cluster.sent_bytes / MB
    rows = {
        "produce requests": f"{traffic.produce_requests:,.0f} a second",
        "batches": f"{traffic.batches:,.0f} a second, of {traffic.stored_bytes / traffic.batches:,.0f} bytes",
        "machines": machines,
        "cores of each": f"{cluster.cores}; a broker uses {cluster.busy_share:.0%} of one",
        "memory of each": f"{process_gib:.1f} GiB for brokers, and {max(cache_gib, 0.1):.1f} GiB of page cache",
        "disk of each": f"{cluster.disk_bytes / GB:,.0f} GB, with {received_mb:,.1f} MB/s of records",
        "network of each": f"{8 * received_mb:,.0f} Mbit/s in, {8 * sent_mb:,.0f} Mbit/s out",
    }
    if cluster.store_bytes:
        rows["object store"] = f"{cluster.store_bytes / GB:,.0f} GB"
    if cluster.machines > FEW_MACHINES and traffic.stored_bytes / traffic.batches < SMALL_BATCH_BYTES:
        rows["advice"] = "these small batches cost much CPU time: try a longer --linger-ms, or --keyless"
    return "\n".join(f"{name:<18}{text}" for name, text in rows.items())


def of_costs(costs_us: dict[str, float]) -> str:
    """List the CPU time of each kind of work."""
    return "\n".join(f"{kind:<18}{cost_us:>8,.2f} µs" for kind, cost_us in costs_us.items())


def of_errors(measurements: list[Measurement], costs_us: dict[str, float]) -> str:
    """Compare the formula with each measured load."""
    return "\n\n".join(_comparison(measured, costs_us) for measured in measurements)


def _comparison(measured: Measurement, costs_us: dict[str, float]) -> str:
    load = measured.load
    brokers = load.replicas
    traffic = traffic_of(load, brokers)
    rate = traffic.stored_bytes
    rows = {
        "CPU, % of a core": (100 * cores_of(load, brokers, costs_us), 100 * measured.cores),
        "batches a second": (traffic.batches, measured.batches),
        "disk, MB/s": (rate * load.replicas * (1 + INDEX_SHARE) / MB, measured.disk_bytes / MB),
        "network, MB/s": (rate * (load.replicas + load.groups) / MB, measured.network_bytes / MB),
        "memory, MiB": (broker_memory(load, brokers) / MIB, measured.memory_bytes / MIB),
    }
    title = (
        f"{load.records:,} records/s of {load.record_bytes:,} bytes; partitions {load.partitions}, "
        f"replicas {load.replicas}, producers {load.producers}, linger {load.linger_ms} ms, groups {load.groups}"
    )
    lines = [title, f"{'':<18}{'formula':>10}{'measured':>10}{'error':>8}"]
    for name, (calculated, actual) in rows.items():
        lines.append(f"{name:<18}{calculated:>10,.1f}{actual:>10,.1f}{calculated / actual - 1:>+8.0%}")
    return "\n".join(lines)
