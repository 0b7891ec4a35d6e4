"""What the tests of connectors share. No two of them share a broker: examples and templates use the same names."""

import pytest

import rafka.testing
from rafka.core.backoff import Backoff


@pytest.fixture
def broker():
    with rafka.testing.broker() as running:
        yield running


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    """Shorten the idle waits of workers in this process. Those of `rafka connect run` keep their own."""
    for name, wait in {
        "loops.POLL_S": 0.04,
        "policy.BACKOFF_S": Backoff(0.02, 0.5),
        "kafka.member.FETCH_WAIT_MS": 40,
        "kafka.member.HEARTBEAT_MS": 200,
    }.items():
        monkeypatch.setattr(f"rafka.connect.worker.{name}", wait)
