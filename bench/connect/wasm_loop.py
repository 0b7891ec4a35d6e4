"""What an endless loop in a Wasm module costs a broker's other clients: `python bench/connect/wasm_loop.py`.

A producer writes one record at a time to a topic of its own. In every second round the transform has records on
which it loops, and in the others none. The percentiles are of all rounds of a kind.
"""

import statistics
import sys
import tempfile
import time
from pathlib import Path

from rafka.client import Admin, Producer
from rafka.client.offsets import TopicPartition

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from tests.cli.process import Background, running
from tests.connect.services import wait_until
from tests.wasm.support import COPY, LOOP, module, when

ROUNDS, ROUND_S, LOOPS = 4, 2.0, 20


def probe(producer, is_over):
    times_ms = []
    while not is_over():
        for _ in range(100):
            began = time.perf_counter()
            producer.send("probes", bytes(100))
            times_ms.append(1000 * (time.perf_counter() - began))
            time.sleep(0.001)
    return times_ms


def measure(admin, producer):
    def is_done():
        return admin.group_offsets(group).get(TopicPartition("in", 0)) == last.offset + 1

    def has_passed():
        return time.monotonic() > began + ROUND_S

    wait_until(admin.list_groups)
    (group,) = (one.group_id for one in admin.list_groups())
    last = producer.send("in", b"first")
    wait_until(is_done)
    quiet, looping, looping_s = [], [], 0.0
    for _ in range(ROUNDS):
        began = time.monotonic()
        quiet += probe(producer, has_passed)
        began = time.monotonic()
        *_, last = (producer.send("in", b"L") for _ in range(LOOPS))
        looping += probe(producer, is_done)
        looping_s += time.monotonic() - began
    for name, times_ms in (("no loops", quiet), ("loops", looping)):
        cuts = statistics.quantiles(times_ms, n=100)
        print(
            f"{name}: median {cuts[49]:.2f} ms, 99th percentile {cuts[98]:.2f} ms, of {len(times_ms)} writes"
        )
    print(f"a record that loops costs the transform {looping_s / ROUNDS / LOOPS:.2f} s")


if __name__ == "__main__":
    with (
        tempfile.TemporaryDirectory() as scratch,
        running(Path(scratch, "data")) as broker,
        Admin(broker.bootstrap) as admin,
        Producer(broker.bootstrap, linger_ms=0) as producer,
    ):
        for topic in ("in", "out", "probes"):
            admin.create_topic(topic, 1)
        (path := Path(scratch, "m.wasm")).write_bytes(module(when("L", LOOP) + COPY))
        with Background(broker, "transform", "deploy", path, "-i", "in", "-o", "out") as deployment:
            deployment.wait()
        with Background(broker, "transform", "run") as host:
            measure(admin, producer)
            host.terminate()
            host.wait()
