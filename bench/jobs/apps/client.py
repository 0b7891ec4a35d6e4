"""The clients: `python -m client PRODUCT FUNCTION NUMBER...`."""

import importlib
import sys
import time
from concurrent.futures import ThreadPoolExecutor

app = importlib.import_module(f"on_{sys.argv[1]}")


def prepare():
    app.prepare()


def enqueue(count):
    """Print the CPU time. The first job makes the connections."""
    app.enqueue()
    before_s = time.process_time()
    for _ in range(count - 1):
        app.enqueue()
    print(time.process_time() - before_s)


def ask(count):
    """Print the milliseconds until each result. The first ten wait for the worker's start."""
    for number in range(-10, count):
        time.sleep(0.05 + number % 7 / 100)  # uneven, lest it keep step with a worker's polls
        start_s = time.perf_counter()
        assert app.ask(number) == 2 * number
        if number >= 0:
            print((time.perf_counter() - start_s) * 1000)


def schedule(count, per_s):
    """Enqueue delayed jobs, all before the first is due. Threads share the servers' syncs."""
    first_s = time.time() + 2 + count * 0.004
    with ThreadPoolExecutor(16) as threads:
        list(threads.map(app.schedule, (first_s + number / per_s for number in range(count))))
    assert time.time() < first_s, "the machine is too busy"


def postpone(count):
    app.postpone(count)


globals()[sys.argv[2]](*map(int, sys.argv[3:]))
