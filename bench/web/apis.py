"""Latencies and rates of the schema registry and the HTTP API, each in a process of its own.

python bench/web/apis.py [REQUESTS]
"""

import json
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager

import httpx2


@contextmanager
def started(*words):
    """Run a command on a free port, and yield the address that it prints."""
    command = [sys.executable, "-m", "rafka", *words, "--listen", "127.0.0.1:0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        try:
            yield process.stdout.readline().replace("=", " ").split()[-1]
        finally:
            process.terminate()


def measure(name, count, request, records=1):
    times = []
    for number in range(count + 1):
        began = time.perf_counter()
        response = request(number).raise_for_status()
        times.append(time.perf_counter() - began)
        assert '"message"' not in response.text, response.text[:500]
    median = statistics.median(times[1:])
    print(
        f"{name:<32} first {times[0] * 1e3:7.1f} ms   median {median * 1e3:7.1f} ms   {records / median:7.0f}/s"
    )


def schema(number):
    fields = [{"name": "n", "type": "int", "default": number}]
    return {"schema": json.dumps({"type": "record", "name": "R", "fields": fields})}


def records(http, topic, value, count):
    path, line = f"topics/{topic}/records", json.dumps({"value": value})
    http.post("topics", json={"topic_name": topic}).raise_for_status()
    measure(f"{topic}: produce one record", count, lambda _: http.post(path, content=line))
    measure(f"{topic}: produce 2,000 records", 3, lambda _: http.post(path, content=line * 2000), 2000)
    measure(f"{topic}: read 100 records", count // 5, lambda _: http.get(path), 100)


def main(count):
    with (
        tempfile.TemporaryDirectory() as data,
        started("run", "--data-dir", data) as broker,
        started("registry", "-b", broker) as registry,
        started("http", "-b", broker, "--registry", registry) as api,
        httpx2.Client(base_url=f"{api}/v3/clusters/-", trust_env=False, timeout=60) as http,
    ):
        versions = f"{registry}/subjects/avro-value/versions"
        measure("register a version", count, lambda number: http.post(versions, json=schema(number)))
        measure("get a schema by id", count, lambda number: http.get(f"{registry}/schemas/ids/{number + 1}"))
        records(http, "json", {"type": "JSON", "data": {"n": 1}}, count)
        records(http, "avro", {"data": {"n": 1}}, count)


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 100)
