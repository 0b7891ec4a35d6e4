"""Restoration from a changelog: `python bench/streams/restore.py [--keys N]`.

An application counts N distinct keys that come in no order. Its state directory is deleted, and the clock runs from
the start of the next process until it has committed one more record in every partition.
"""

import argparse
import shutil
import sys
import time

from harness import HERE, PARTITIONS, await_commits, batches_of, broker, cpu_s, peak_mb, started, write


def keys(numbers):
    return batches_of((b"user-%010d" % (number * 2_654_435_761 % 2**32), 1, 0) for number in numbers)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=10_000_000)
    count = parser.parse_args().keys
    with broker() as (folder, bootstrap, admin):
        target = f"{HERE / 'apps/with_rafka.py'}:keys"
        command = [
            sys.executable,
            "-m",
            "rafka",
            "streams",
            "run",
            target,
            "--name",
            "bench",
            "-b",
            bootstrap,
        ]
        admin.create_topic("keys", partitions=PARTITIONS)
        for phase, numbers in (("count", range(count)), ("restore", range(100))):
            write(bootstrap, "keys", keys(numbers))
            shutil.rmtree(folder / "rafka-state", ignore_errors=True)
            began = time.monotonic()
            with started(command, folder / "log") as process:
                await_commits(admin, "keys", process, stall_s=3600)
                seconds, cpu, memory = time.monotonic() - began, cpu_s(process), peak_mb(process)
                process.terminate()
                process.wait()
            print(
                f"{phase:<8} {count / seconds:>9,.0f} records/s {count / cpu:>9,.0f} per CPU-second {memory:>5.0f} MB"
            )


main()
