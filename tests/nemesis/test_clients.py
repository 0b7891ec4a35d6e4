"""The watchdog, on a client that blocks as librdkafka can."""

import sys

import pytest

from tests.nemesis import clients

BLOCKING = """
import json, os, signal, sys
print("ready", flush=True)
for line in sys.stdin:
    if json.loads(line) == ["offsets"]:
        signal.pause()
    print(json.dumps({"result": os.getpid()}), flush=True)
"""


def test_a_blocked_call_ends_the_process_and_the_next_gets_a_new_one(tmp_path, monkeypatch):
    monkeypatch.setitem(clients.OVERDUE_S, "offsets", 0.05)
    with clients.ClientProcess([sys.executable, "-c", BLOCKING], "", "blocked", tmp_path) as client:
        first = client.call("open")
        with pytest.raises(clients.CallError, match="offsets is overdue"):
            client.call("offsets")
        assert client.call("open") != first
        assert client.overdue == ["offsets"]
