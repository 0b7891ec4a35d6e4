"""What a record or a call costs at the edges of the platform, in CPU time, for this installation and another.

    python bench/client/edges.py [--runs 3] [--python OTHER/.venv/bin/python]

The rows are: the HTTP server producing requests of 500 JSON records, and reading pages of 100; a serde writing
Protobuf; and `rafka --help`. The installations take turns against one broker. Figures are medians.
"""

import argparse
import json
import resource
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from itertools import count
from statistics import median

import httpx2
import psutil

from rafka.common.hosting.ports import steady_port
from rafka.testing import broker

REQUESTS, BATCH = 40, 500
ROWS = [
    {"id": n, "customer": n % 1000, "item": f"item {n % 97}", "note": f'é "{n:032x}"', "total": f"{n % 100}.25",
     "weight": n / 8, "paid": n % 2 == 0, "placed": "2024-02-29T10:00:00.5Z"}
    for n in range(BATCH)
]  # fmt: skip
PROTOBUF = """
import json, sys, time
from rafka.serdes.schema_data import SchemaSource, writer_of
text = '''syntax = "proto3"; message Order { int64 id = 1; int64 customer = 2; string item = 3; string note = 4;
  string total = 5; double weight = 6; bool paid = 7; string placed = 8; }'''
write, rows = writer_of(SchemaSource("PROTOBUF", text), None), json.load(sys.stdin) * 40
began = time.process_time()
assert all(map(write, rows))
print(1e6 * (time.process_time() - began) / len(rows))
"""
ELSEWHERE = tempfile.gettempdir()
"""The other installation must not import the package from the current folder."""


def over_http(python, running, topic):
    running.create_topic(topic, 4)
    port = steady_port()
    records = (
        {"key": {"type": "STRING", "data": row["item"]}, "value": {"type": "JSON", "data": row}}
        for row in ROWS
    )
    body = "\n".join(map(json.dumps, records))
    words = [python, "-m", "rafka", "http", "--listen", f"127.0.0.1:{port}", "-b", running.bootstrap]
    url = f"http://127.0.0.1:{port}/v3/clusters/-/topics/{topic}/records"
    with (
        subprocess.Popen(words, cwd=ELSEWHERE, stdout=subprocess.DEVNULL) as server,
        httpx2.Client(trust_env=False, timeout=120) as client,
    ):
        try:
            while server.poll() is None:
                try:
                    client.get(url)
                    break
                except httpx2.ConnectError:
                    time.sleep(0.1)

            def cpu_us():
                return 1e6 * sum(psutil.Process(server.pid).cpu_times()[:2]) / (REQUESTS * BATCH)

            def produce():
                answer = client.post(url, content=body, headers={"content-type": "application/json"})
                assert answer.text.count('"error_code":200') == BATCH, answer.text[:300]

            produce()
            began_us = cpu_us()
            for _ in range(REQUESTS):
                produce()
            yield "HTTP: produce, µs", cpu_us() - began_us
            began_us, left, position = cpu_us(), REQUESTS * BATCH, {}
            while left > 0:
                page = client.get(url, params=position).json()
                assert page["data"]
                left, position = left - len(page["data"]), {"cursor": page["cursor"]}
            yield "HTTP: pages, µs", cpu_us() - began_us
        finally:
            server.terminate()


def one_run(python, running, topic):
    yield from over_http(python, running, topic)
    rows = json.dumps(ROWS).encode()
    yield "Protobuf, µs", float(subprocess.check_output([python, "-c", PROTOBUF], input=rows, cwd=ELSEWHERE))
    before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    subprocess.check_output([python, "-m", "rafka", "--help"], cwd=ELSEWHERE)
    yield "rafka --help, ms", 1e3 * (sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s)


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--python", default=sys.executable)
    args = parser.parse_args()
    costs, numbers = defaultdict(lambda: ([], [])), count()
    with broker() as running:
        for _ in range(args.runs):
            for side, python in enumerate((sys.executable, args.python)):
                for row, cost in one_run(python, running, f"topic{next(numbers)}"):
                    costs[row][side].append(cost)
    print(f"{'':20}{'this':>9}{'other':>9}{'ratio':>7}")
    for row, sides in costs.items():
        this, other = map(median, sides)
        print(f"{row:20}{this:9.1f}{other:9.1f}{this / other:7.2f}")


if __name__ == "__main__":
    main()
