"""The command line beside programs that do the same with `rafka.client`: CPU seconds of whole processes.

    python bench/client/commands.py [--lines 200000] [--runs 3]

The programs import the command line's common modules, as a command built on the library would. Figures are medians.
"""

import argparse
import resource
import subprocess
import sys
from statistics import median

from rafka.testing import broker

PRELUDE = """
import gc, sys
import rafka.cli.main, rafka.cli.options
from rafka.cli.imports import load
client, at = load("rafka.client.blocking"), sys.argv[1]
"""
PRODUCE = """
with client.Producer(at) as producer:
    for line in sys.stdin.buffer:
        producer.enqueue("t", line[:-1])
"""
CONSUME = """
with client.Consumer(at, "t", auto_offset_reset="earliest") as consumer:
    left = sum(consumer.end_offsets(consumer.assignment()).values())
    while left:
        records = consumer.poll()
        sys.stdout.buffer.write(b"".join(record.value + b"\\n" for record in records))
        left -= len(records)
"""
LIST = """
with client.Admin(at) as admin:
    print(*admin.list_topics())
"""
JOBS = {"produce t": PRODUCE, "consume t -e": CONSUME, "topic list --names": LIST}


def cpu_s(arguments, stdin, expected):
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    output = subprocess.run([sys.executable, *arguments], input=stdin, capture_output=True, check=True).stdout
    assert expected in (None, output), arguments
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before


def one_run(lines, *, is_library):
    with broker(topics={"t": 1}) as running:
        at = running.bootstrap
        for (command, program), expected in zip(JOBS.items(), (None, lines, b"t\n"), strict=True):
            library = ["-c", f"{PRELUDE}{program}gc.freeze()", at]
            yield cpu_s(
                library if is_library else ["-m", "rafka", *command.split(), "-b", at], lines, expected
            )


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lines", type=int, default=200_000)
    parser.add_argument("--runs", type=int, default=3)
    args = parser.parse_args()
    lines = b"".join(b"line %d\n" % number for number in range(args.lines))
    runs = [[list(one_run(lines, is_library=side)) for side in (False, True)] for _ in range(args.runs)]
    print(f"{'':20}{'command':>9}{'library':>9}")
    for index, job in enumerate(JOBS):
        print(f"{job:20}", *(f"{median(run[side][index] for run in runs):8.3f}" for side in (0, 1)))


if __name__ == "__main__":
    main()
