"""The Iceberg sink's rows for each second of CPU, as it fills a table in a folder from a topic's backlog.

    python bench/connect/iceberg.py [--rows 600000]

The records are JSON with six fields, and the pipeline has its default settings. CPU time is that of this process, which
runs the worker: reading, decoding, Parquet and commits, without the imports and the broker.
"""

import argparse
import sys
import time
from pathlib import Path
from types import SimpleNamespace

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from bench.streams.harness import broker
from rafka.client import Producer
from rafka.connect.pipeline.file import parse_pipeline
from rafka.io.limits import WORKER_GC, tuned_gc
from tests.connect.iceberg.lake import TABLE, table_of
from tests.connect.support import drain

PIPELINE = (
    f'[source]\ntype = "topic"\ntopic = "orders"\n[sink]\ntype = "iceberg"\ntable = "{TABLE}"\nfolder = "."\n'
)
ORDER = b'{"id":%d,"customer":%d,"item":"item %d","total":%d.25,"paid":true,"note":"leave it at the door"}'


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=600_000)
    rows = parser.parse_args().rows
    with broker() as (folder, bootstrap, admin):
        admin.create_topic("orders", partitions=3)
        with Producer(bootstrap) as producer:
            for n in range(rows):
                producer.enqueue("orders", ORDER % (n, n % 1000, n % 97, n % 500), key=b"%d" % n)
        (task,) = parse_pipeline(folder / "orders.toml", PIPELINE).tasks
        with tuned_gc(WORKER_GC):  # as in a worker's own process
            began = time.process_time()
            drain(SimpleNamespace(bootstrap=bootstrap), task)
            cpu_s = time.process_time() - began
        stored = table_of({"folder": folder, "table": TABLE}).scan().count()
    assert stored == rows, stored
    print(f"{rows / cpu_s:,.0f} rows a second of CPU")


if __name__ == "__main__":
    main()
