import pytest

from rafka.core.node.requests.fetch import RETRIES_MAX, FetchHandler
from rafka.net.server import Server
from rafka.sim.oracles.memory_audit import check_readers
from tests.core.node.requests.test_fetch import Topic

pytestmark = pytest.mark.pure


def wake(monkeypatch, count):
    """Write one batch for `count` waiting consumers, with the oracle after each turn."""
    topic = Topic()
    consumers = [topic.world.connect() for _ in range(count)]
    for consumer in consumers:
        consumer.send(topic.want((0, 0), max_wait_ms=60_000))
    topic.world.run()
    node = topic.world.node
    monkeypatch.setattr(Server, "check", lambda _: check_readers(node, node.partitions.find("t", 0)))
    topic.write(b"value")
    return consumers


def test_woken_fetches_may_wait_for_a_later_turn(monkeypatch):
    assert all(consumer.answers() for consumer in wake(monkeypatch, RETRIES_MAX + 1))


def test_a_fetch_that_is_not_woken_is_found(monkeypatch):
    monkeypatch.setattr(FetchHandler, "moved", lambda *_: None)
    with pytest.raises(AssertionError, match="a parked fetch has data available"):
        wake(monkeypatch, 1)
