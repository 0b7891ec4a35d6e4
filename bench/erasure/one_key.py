"""Measures `rafka erase` for one key of a large partition, on one real broker.

    python bench/erasure/one_key.py [--mib 1024] [--value-bytes 1000] [--keys 100000]

The key's records are spread over the whole partition, so every segment is rewritten. It prints the command's time and
the broker's CPU time, and then searches the data directory for the key.
"""

import argparse
import mmap
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from confluent_kafka import Producer

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from bench.peers import cpu_seconds

RAFKA = [sys.executable, "-m", "rafka"]


def fill(bootstrap: str, records: int, value_bytes: int, keys: int) -> None:
    """Write records whose keys take turns."""
    producer, value = Producer({"bootstrap.servers": bootstrap, "linger.ms": 50}), b"v" * value_bytes
    for number in range(records):
        producer.produce("t", value, b"person-%08d" % (number % keys))
        if number % 50_000 == 0:
            producer.flush()
    producer.flush()


def holders(directory: Path, content: bytes) -> int:
    """Count the files that have some bytes."""
    count = 0
    for path in directory.rglob("*"):
        if path.is_file() and path.stat().st_size:
            with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
                count += data.find(content) >= 0
    return count


def main() -> None:
    """Fill a topic, erase one key, and print the figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--value-bytes", type=int, default=1000)
    parser.add_argument("--keys", type=int, default=100_000)
    options = parser.parse_args()
    records, key = (options.mib << 20) // (options.value_bytes + 24), "person-00000017"
    with tempfile.TemporaryDirectory() as scratch:
        data, ready = Path(scratch, "data"), Path(scratch, "ready")
        words = ["--listen", "127.0.0.1:0", "--data-dir", str(data), "--ready-file", str(ready)]
        broker = subprocess.Popen([*RAFKA, "run", *words, "--log-level", "warning"])
        try:
            while broker.poll() is None and not (ready.exists() and ready.read_text("ascii")):
                time.sleep(0.1)
            bootstrap = ready.read_text("ascii").split()[0]
            subprocess.run([*RAFKA, "topic", "create", "t", "--partitions", "1", "-b", bootstrap], check=True)
            fill(bootstrap, records, options.value_bytes, options.keys)
            size, before = (
                sum(one.stat().st_size for one in data.glob("t-0/*.log")),
                holders(data, key.encode()),
            )
            began, cpu = time.monotonic(), cpu_seconds(broker.pid)
            subprocess.run([*RAFKA, "erase", "t", "--key", key, "--wait", "10m", "-b", bootstrap], check=True)
            took, cpu = time.monotonic() - began, cpu_seconds(broker.pid) - cpu
            print(f"{size >> 20} MiB, {records} records: {took:.1f} s, and {cpu:.1f} s of the broker's CPU")
            print(f"files with the key: {before} before, {holders(data, key.encode())} after")
        finally:
            broker.terminate()
            broker.wait()


if __name__ == "__main__":
    main()
