"""Embedded stores under the engine's use of them: `python bench/streams/stores.py [--keys N]`.

Keys of 15 bytes come in no order, with values of 16. "load" writes them in steps of 250,000, as a restoration does;
"commit" changes 1,000 keys at a time; "range" reads 10 entries. No store waits for the disk. Figures are µs of CPU for
each key, in all threads. SQLite is the engine's own class, and the others are used as plainly as they allow.
"""

import argparse
import sys
import tempfile
import time
from itertools import islice
from pathlib import Path

from harness import environment

from rafka.client.offsets import TopicPartition
from rafka.streams.runtime.engine.storage import ChangelogCheckpoint, StateUpdate
from rafka.streams.runtime.sqlite import SqliteStorage

LOG = TopicPartition("log", 0)
SAMPLE = 50_000


class Sqlite:
    def __init__(self, folder):
        self.storage = SqliteStorage(f"{folder}/state")
        self.close = self.storage.close

    def write(self, changes):
        self.storage.write([StateUpdate(LOG, changes, ChangelogCheckpoint(b"", 0, 0))])

    def get(self, key):
        return self.storage.get(LOG, key)

    def range(self, start):
        return self.storage.range(LOG, start, b"\xff", 10)


class Rocksdict:
    def __init__(self, folder):
        import rocksdict

        self.database = rocksdict.Rdict(folder, rocksdict.Options(raw_mode=True))
        self.new_batch, self.get, self.close = rocksdict.WriteBatch, self.database.get, self.database.close

    def write(self, changes):
        batch = self.new_batch(raw_mode=True)
        for key in sorted(changes):
            batch.put(key, changes[key])
        self.database.write(batch)

    def range(self, start):
        return list(islice(self.database.items(from_key=start), 10))


class Lmdb:
    def __init__(self, folder):
        import lmdb

        self.database = lmdb.open(folder, map_size=1 << 36, sync=False)
        self.close = self.database.close

    def write(self, changes):
        with self.database.begin(write=True) as transaction:
            transaction.cursor().putmulti((key, changes[key]) for key in sorted(changes))

    def get(self, key):
        with self.database.begin() as transaction:
            return transaction.get(key)

    def range(self, start):
        with self.database.begin() as transaction:
            cursor = transaction.cursor()
            cursor.set_range(start)
            return list(islice(cursor, 10))


def entries(numbers):
    return {b"user-%010d" % (number * 2_654_435_761 % 2**32): b"%016d" % number for number in numbers}


def cost(action, arguments, keys):
    total = 0
    for argument in arguments:
        began = time.process_time()
        action(argument)
        total += time.process_time() - began
    return total / keys * 1e6


def row(kind, count):
    sample = range(0, count, max(count // SAMPLE, 1))
    wanted = entries(sample)
    with tempfile.TemporaryDirectory() as folder:
        store = kind(folder)
        load = cost(
            store.write, (entries(range(count)[at : at + 250_000]) for at in range(0, count, 250_000)), count
        )
        commit = cost(
            store.write, (entries(sample[at : at + 1000]) for at in range(0, len(sample), 1000)), len(sample)
        )
        get = cost(lambda keys: list(map(store.get, keys)), [wanted], len(wanted))
        scan = cost(lambda keys: list(map(store.range, keys)), [wanted], len(wanted))
        assert all(
            store.range(key)[0] == (key, store.get(key)) == (key, wanted[key]) for key in islice(wanted, 100)
        )
        store.close()
        size = sum(path.stat().st_blocks * 512 for path in Path(folder).iterdir())
    return f"{kind.__name__:<10} {load:>6.1f} {commit:>7.1f} {get:>6.1f} {scan:>6.1f} {size / 1e6:>6.0f}"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=2_000_000)
    count = parser.parse_args().keys
    python = environment("stores", "rocksdict==0.3.29", "lmdb==3.0.0")
    sys.path += map(str, python.parents[1].glob("lib/*/site-packages"))
    print(f"{'store':<10} {'load':>6} {'commit':>7} {'get':>6} {'range':>6} {'MB':>6}")
    for kind in (Sqlite, Rocksdict, Lmdb):
        print(row(kind, count), flush=True)


main()
