"""The source `mllp`, with 20 senders that wait for each answer: `python bench/connect/mllp.py`."""

import socket
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from rafka.hosting.ports import steady_port

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from tests.cli.process import Background, running
from tests.connect.bridges.test_mllp import framed, message, send_until_answered

SENDERS, MESSAGES = 20, 500


def send(port, sender):
    with socket.create_connection(("127.0.0.1", port), 60) as sock:
        for number in range(MESSAGES):
            sock.sendall(framed(message(f"{sender}-{number}", more="NTE|||" + "x" * 400)))
            assert b"MSA|AA|" in sock.recv(4096)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch, running(Path(scratch, "data")) as broker:
        port, path = steady_port(), Path(scratch, "hl7.toml")
        source = f'type = "mllp"\nlisten = "127.0.0.1:{port}"'
        path.write_text(f'dead_letters = "dlq"\nsink.type = "topic"\n[source]\n{source}\n')
        with Background(broker, "connect", "run", path) as worker, ThreadPoolExecutor(SENDERS) as pool:
            send_until_answered(port, [message()])
            began = time.perf_counter()
            list(pool.map(send, [port] * SENDERS, range(SENDERS)))
            print(f"{SENDERS * MESSAGES / (time.perf_counter() - began):,.0f} messages a second")
            worker.terminate()
            worker.wait()
