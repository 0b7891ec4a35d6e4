"""Rafka beside Apache Kafka under more load than they can take: a Markdown table of figures and targets.

    python bench/overload
    python bench/overload --rows 'flood,memory-*' --seconds 10 --no-kafka

Each row starts its own brokers on loopback. Progress goes to standard error, and Ctrl-C prints the table as far as it
is. Needs Linux, Go, a C compiler, and for Kafka a JDK and Maven. The rows:

- `replay`: librdkafka reads 400,000 one-record batches from 200 partitions, beside a quiet producer of 100 records
  a second. Each broker has served the topic three times. The records have aged since, so that Rafka must verify
  every checksum again.
- `search`: One request searches all of those partitions by time, beside the quiet producer.
- `flood`: For five minutes, 100 connections offer three times the broker's peak rate of one-record requests, with
  up to 1,000 in flight each. The peak is the better rate of 4 and 16 such connections.
- `flood-control`: The same flood, while a second broker runs at its peak. The two swap cores four times a second.
  This tells a loss by overload from a change in the speed of a shared processor.
- `one-application`: For a minute, 200 such connections send as fast as they can, beside the quiet producer.
- `logins`: 100 TLS clients connect at once, while the same connections send as fast as they can.
- `cluster`: That flood runs for a minute on three nodes. Signals suspend each node once it has used 25 ms of CPU
  time in 100 ms, as a container's limit does. The ISR is polled twice a second.
- `memory-follower`: A follower is suspended for 8 s, while 60 connections offer 220 MB a second in batches of 55
  KB.
- `memory-syncs`: The same producers write to one broker, whose syncs a preloaded library delays by 2 s. Kafka syncs
  every write here, and Rafka uses the Trio driver, because io_uring bypasses the library.
- `memory-readers`: Four consumers fetch old batches of 900 KB from 300 partitions, and do not read the responses.
- `memory-*-x10`: The same three rows with ten times the connections
"""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from fnmatch import fnmatch
from functools import partial
from itertools import product
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))
sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

from bench.overload import floods, memory, old_reads
from bench.overload.figures import RAFKA, Figure, medians, table
from bench.overload.testbed import Testbed
from bench.side_by_side import machine
from bench.side_by_side.results import KAFKA, RELEASE
from tools import build_speedups

ROWS: dict[str, Callable[[Testbed], list[Figure]]] = {
    "replay": old_reads.replay,
    "search": old_reads.search,
    "flood": floods.flood,
    "flood-control": floods.flood_beside_control,
    "one-application": floods.one_application,
    "logins": floods.logins,
    "cluster": floods.cluster,
    "memory-follower": partial(memory.paused_follower, connections=60),
    "memory-follower-x10": partial(memory.paused_follower, connections=600),
    "memory-syncs": partial(memory.slow_syncs, connections=60),
    "memory-syncs-x10": partial(memory.slow_syncs, connections=600),
    "memory-readers": partial(memory.stalled_readers, connections=4),
    "memory-readers-x10": partial(memory.stalled_readers, connections=40),
}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", default="*", help=f"comma-separated patterns for: {', '.join(ROWS)}")
    parser.add_argument(
        "--rounds",
        type=int,
        default=1,
        help="of each row, in turns and on new brokers; the medians count (1)",
    )
    parser.add_argument(
        "--seconds",
        type=float,
        help="of the flood rows (300), one-application and cluster (60), and the memory rows (8, also their most)",
    )
    parser.add_argument(
        "--warmup", type=float, default=30, help="seconds of load for Kafka before a flood (30)"
    )
    parser.add_argument(
        "--batches", type=int, default=400_000, help="in the topic of replay and search (400000)"
    )
    parser.add_argument("--cores", type=float, default=0.25, help="for each node of the row cluster (0.25)")
    parser.add_argument(
        "--release", metavar="PYTHON", help="the interpreter of another installation of Rafka"
    )
    parser.add_argument("--no-kafka", action="store_true", help="do not start Apache Kafka")
    parser.add_argument("--no-rafka", action="store_true", help="measure only Apache Kafka")
    parser.add_argument(
        "--pure", action="store_true", help="measure the pure build instead of the compiled one"
    )
    parser.add_argument(
        "--set",
        action="append",
        default=[],
        dest="settings",
        metavar="NAME=VALUE",
        help="a setting for Rafka",
    )
    args = parser.parse_args()
    for name in ("rounds", "seconds", "warmup", "batches", "cores"):
        if (value := getattr(args, name)) is not None and value <= 0:
            parser.error(f"--{name} must be positive")
    if args.no_kafka and args.no_rafka:
        parser.error("the options leave no broker to measure")
    patterns = args.rows.split(",")
    for pattern in patterns:
        if not any(fnmatch(name, pattern) for name in ROWS):
            parser.error(f"no row matches {pattern}; the rows are {', '.join(ROWS)}")
    args.rows = [name for name in ROWS if any(fnmatch(name, pattern) for pattern in patterns)]
    if missing := machine.missing_tools(needs_java=not args.no_kafka):
        parser.exit(2, f"The benchmark needs {' and '.join(missing)}.\n")
    return args


def measure(row: str, server: str, args: argparse.Namespace, generator: Path) -> list[Figure]:
    with tempfile.TemporaryDirectory(prefix="rafka-bench-") as directory:
        testbed = Testbed(args, generator, Path(directory), server)
        try:
            return ROWS[row](testbed)
        finally:
            testbed.stop()


def main() -> int:
    args = arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that no broker is left suspended
    os.environ["RAFKA_CONSOLE"] = "none"  # it would take a fixed port
    args.pure = args.pure or not (args.no_rafka or build_speedups.build())
    generator = machine.ROOT / "build" / "load"
    subprocess.run(["go", "build", "-o", generator], cwd=machine.ROOT / "bench" / "load", check=True)
    servers = [
        name for name, is_left_out in ((KAFKA, args.no_kafka), (RAFKA, args.no_rafka)) if not is_left_out
    ]
    servers += [RELEASE] if args.release else []
    rounds: dict[tuple[str, str], list[list[Figure]]] = {}
    failures = []
    for row, _, server in product(args.rows, range(args.rounds), servers):
        print(f"{row}, {server}", file=sys.stderr)
        try:
            figures = measure(row, server, args, generator)
        except KeyboardInterrupt:
            failures.append(f"\nInterrupted in {row}.")
            break
        except Exception as error:
            failures.append(f"\n{server} failed {row}: {error!r}")
        else:
            rounds.setdefault((row, server), []).append(figures)
            print(*(f"  {figure.title}: {figure}" for figure in figures), sep="\n", file=sys.stderr)
    results: dict[str, dict[str, list[Figure]]] = {}
    for (row, server), measured in rounds.items():
        results.setdefault(row, {})[server] = medians(measured)
    print(f"\nOverload on {machine.processor()}, with Rafka's {'pure' if args.pure else 'compiled'} build.")
    print("A figure in bold misses its target.\n", *table(results), *failures, sep="\n")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
