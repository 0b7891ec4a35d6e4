"""What connectors cost for each row, beside another release of Rafka and beside Debezium on Kafka Connect.

    python bench/connect [--release PYTHON] [--debezium] [--rows 150000] [--only postgres-rows iceberg ...]

The sides take turns, with the same servers and one Rafka broker, on new tables and topics. Rows have 8 columns, and the
wide ones 32. Figures are medians, and each result is checked.

No start is counted: a snapshot is measured from its first arrival, and for the other jobs a running side is frozen
while its backlog is written. CPU time and peak memory are those of all of a side's processes, without the servers.

Rafka runs exactly once with its defaults. Connect runs standalone and at least once, with the JVM options of its start
script and with larger batches than by default. One JVM runs all its rounds, after a warm-up on the same jobs, and the
time of its JIT compiler is left out. Needs what `make test-peers` needs.
"""

import argparse
import signal
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from bench.connect import commands, pipelines
from bench.connect.captures import MysqlTables, PostgresTables, alternating_tables, capture
from bench.connect.sides import Connect, Rafka, Testbed
from bench.streams.harness import add_round_options, alternate, median_cost, print_row, warm_up

WORKLOADS = {
    "postgres-rows": partial(capture, PostgresTables, "rows"),
    "postgres-envelopes": partial(capture, PostgresTables, "debezium"),
    "postgres-avro": partial(capture, PostgresTables, "avro"),
    "postgres-wide": partial(capture, partial(PostgresTables, is_wide=True), "rows", row_share=0.3),
    "postgres-alternating": partial(alternating_tables, PostgresTables),
    "mysql-rows": partial(capture, MysqlTables, "rows"),
    "mysql-alternating": partial(alternating_tables, MysqlTables),
    "file-source": pipelines.file_source,
    "parquet": pipelines.parquet_in_s3,
    "iceberg": pipelines.iceberg,
    "json-file": pipelines.json_file,
    "csv-file": pipelines.csv_file,
    "sqlite-sink": pipelines.sqlite_sink,
    "postgres-sink": pipelines.postgres_sink,
    "transforms": pipelines.two_transforms,
    "group-by": partial(commands.command_cost, commands.group_by),
    "produce": partial(commands.command_cost, commands.produce_file),
    "consume": partial(commands.command_cost, commands.consume_to_file),
    "compare": partial(commands.command_cost, commands.compare),
    "rebuild": partial(commands.command_cost, commands.rebuild),
    "erase": partial(commands.command_cost, commands.erase),
}
"""Each takes a side and the testbed, and yields its jobs with their costs."""
WITH_DEBEZIUM = ("postgres-envelopes", "postgres-sink")


def run_workload(name, sides, bed, options):
    def run_round(side):
        return dict(WORKLOADS[name](side, bed))

    if "debezium" in sides:
        warm_up(partial(run_round, sides["debezium"]), options.warm_up)
    rounds = alternate({label: partial(run_round, side) for label, side in sides.items()}, options.rounds)
    for job in rounds["this"][0]:
        costs = {label: median_cost(one[job] for one in runs) for label, runs in rounds.items()}
        print_row(f"{name} {job}", costs)
        for label in list(costs)[1:]:
            print(
                f"{'':<24} {costs['this'].cpu_us / costs[label].cpu_us:.2f} x the CPU time of {label}",
                flush=True,
            )


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=int, default=150_000)
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    parser.add_argument(
        "--release", metavar="PYTHON", help="the interpreter of another installation of Rafka"
    )
    parser.add_argument("--debezium", action="store_true", help=f"for {' and '.join(WITH_DEBEZIUM)}")
    add_round_options(parser)
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that the servers are stopped
    with ExitStack() as stack:
        bed = Testbed(stack, options.rows)
        releases = {"this": Rafka(bed, sys.executable)}
        if options.release:
            releases["release"] = Rafka(bed, options.release)
        peers = {"debezium": Connect(bed)} if options.debezium else {}
        for name in options.only:
            run_workload(name, releases | (peers if name in WITH_DEBEZIUM else {}), bed, options)


if __name__ == "__main__":
    main()
