"""Restoration from a changelog: `python bench/streams/restore.py [--keys N]`.

The changelog of a count is given N distinct keys in no order. The clock runs from the start of a process without
local state until it has committed a record in every partition. Some of the keys are then looked up.
"""

import argparse
import json
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from itertools import chain

from harness import HERE, PARTITIONS, await_commits, batches_of, broker, cpu_s, peak_mb, started, write

from rafka.client.offsets import TopicPartition
from rafka.client.partitioner import partition_of
from rafka.streams.operators.packing import packer
from rafka.streams.operators.state import ROWS

CHANGELOG = "bench-seen-changelog"
STEP = 50_000
GOAL = 100_000
"""Records a second."""


def key_of(number):
    return b"user-%010d" % (number * 2_654_435_761 % 2**32)


def changelog(numbers):
    pack, now = packer(), time.time_ns() // 10**6
    records = [(ROWS + key_of(number), pack([number, now]), now) for number in numbers]
    return batches_of(records, lambda key: partition_of(key[len(ROWS) :], PARTITIONS))


def look_up(log, number):
    address = log.read_text().partition("http://")[2].split()[0]
    with closing(HTTPConnection(address)) as connection:
        connection.request("GET", f"/stores/seen/{key_of(number).decode()}")
        return [row["value"] for row in json.load(connection.getresponse())]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=10_000_000)
    count = parser.parse_args().keys
    with broker() as (folder, bootstrap, admin):
        run = ["streams", "run", f"{HERE / 'apps/with_rafka.py'}:keys", "--name", "bench", "--http", 0]
        admin.create_topic("keys", partitions=PARTITIONS)
        admin.create_topic(CHANGELOG, partitions=PARTITIONS, configs={"cleanup.policy": "compact"})
        admin.alter_group_offsets("bench", {TopicPartition("keys", at): 0 for at in range(PARTITIONS)})
        with ProcessPoolExecutor(2) as pool:
            steps = (range(first, min(first + STEP, count)) for first in range(0, count, STEP))
            write(bootstrap, CHANGELOG, chain.from_iterable(pool.map(changelog, steps)))
        write(
            bootstrap,
            "keys",
            batches_of((b"new-%d" % at, b"1", time.time_ns() // 10**6) for at in range(100)),
        )
        began = time.monotonic()
        with started([sys.executable, "-m", "rafka", *run, "-b", bootstrap], folder / "log") as process:
            await_commits(admin, "keys", process, stall_s=3600)
            seconds, cpu, memory = time.monotonic() - began, cpu_s(process), peak_mb(process)
            assert all(look_up(folder / "log", at) == [at] for at in range(0, count, count // 50 + 1))
    rate = count / seconds
    print(f"{count:,} keys restored in {seconds:.1f} s, with at most {memory:.0f} MB; the look-ups are right")
    verdict = "met" if rate > GOAL else "MISSED"
    print(f"{rate:,.0f} records/s by the clock (goal {GOAL:,}: {verdict}), {count / cpu:,.0f} per CPU-second")


if __name__ == "__main__":
    main()
