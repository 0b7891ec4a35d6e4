"""One tenant's produce latency while another is idle, at its quota, and at ten times its quota.

    python bench/tenants.py [--seconds 3] [--rounds 3] [--quota 5000000]

The exit code is 1 if the 99th percentile at ten times the quota is more than 20 % above that at the quota. The noisy
clients ignore throttle times. The last row has the same load without a quota.
"""

import argparse
import statistics
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from random import Random

from peers import ROOT

from rafka.hosting.ports import steady_ports
from rafka.sim.tenants.client import creation, produce_request
from rafka.sim.tenants.listeners import tenant_change

sys.path.insert(0, str(ROOT))
from tests.jvm.differential.harness import Wire
from tests.process.restartable_broker import RestartableBroker

WARM_UP_S = 1
NOISY_BYTES = 16_000
QUIET_RATE = 1000
CASES = (
    ("idle", 0, True),
    ("at its quota", 1, True),
    ("at 10 x", 10, True),
    ("at 10 x, no quota", 10, False),
)


def produce(address, topic_id, size, rate, start, end):
    """Send at a mean rate, and return the latencies of the requests after `start`."""
    request, latencies, due, random = produce_request(topic_id, bytes(size)), [], time.monotonic(), Random()
    with closing(Wire(address)) as wire:
        while time.monotonic() < end:
            due += random.uniform(0, 2 / rate)
            time.sleep(max(0, due - time.monotonic()))
            sent = time.monotonic()
            if code := wire.ask(request).responses[0].partition_responses[0].error_code:
                raise RuntimeError(f"a produce failed with error {code}")
            if sent >= start:
                latencies.append(time.monotonic() - sent)
    return latencies


def noise(clients, *load):
    with ThreadPoolExecutor(10) as threads:
        return sum(map(len, threads.map(lambda _: produce(*load), range(clients))))


def set_up(stack):
    """Start a broker; return the operator's connection, and the address and the topic id of each tenant."""
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rafka-bench-")))
    addresses = {
        name: f"127.0.0.1:{port}"
        for name, port in zip(("admin", "quiet", "noisy"), steady_ports(3), strict=True)
    }
    config = directory / "broker.properties"
    config.write_text(
        f"listeners={','.join(f'{name}://{address}' for name, address in addresses.items())}\n"
        f"listener.security.protocol.map={','.join(f'{name}:PLAINTEXT' for name in addresses)}\n"
        "tenant.listeners=quiet:quiet,noisy:noisy\nflush=os\nlog.retention.ms=-1\n"
    )
    broker, targets = RestartableBroker(directory, {}, config), []
    stack.callback(broker.end)
    broker.serve("auto")
    operator = stack.enter_context(closing(Wire(addresses.pop("admin"))))
    for name, address in addresses.items():
        operator.ask(tenant_change(name, {"id": "new"}))
        with closing(Wire(address)) as wire:
            targets.append((address, wire.ask(creation("t")).topics[0].topic_id))
    return operator, *targets


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--quota", type=int, default=5_000_000)
    args, results = parser.parse_args(), {name: [] for name, _, _ in CASES}
    with ExitStack() as stack:
        operator, quiet, noisy = set_up(stack)
        process = stack.enter_context(ProcessPoolExecutor(1))
        for name, factor, has_quota in CASES * args.rounds:
            operator.ask(tenant_change("noisy", {"producer_byte_rate": args.quota if has_quota else None}))
            start = time.monotonic() + WARM_UP_S
            span = start, start + args.seconds
            sent = process.submit(noise, factor, *noisy, NOISY_BYTES, args.quota / NOISY_BYTES, *span)
            p99 = statistics.quantiles(produce(*quiet, 100, QUIET_RATE, *span), n=100)[-1]
            results[name].append((p99, sent.result() * NOISY_BYTES / args.seconds))
    medians = {
        name: [statistics.median(one) for one in zip(*runs, strict=True)] for name, runs in results.items()
    }
    base = medians["at its quota"][0]
    for name, (p99, rate) in medians.items():
        print(
            f"neighbour {name:18} {rate / 1e6:6.1f} MB/s   p99 {p99 * 1000:7.3f} ms  {p99 / base - 1:+5.0%}"
        )
    sys.exit(medians["at 10 x"][0] > 1.2 * base)


if __name__ == "__main__":
    main()
