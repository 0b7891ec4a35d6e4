"""One broker for the tests of a module, each with its own topic, group and transactional id."""

import uuid

import pytest

import rafka.testing
from rafka.client import Admin, aio, on_trio
from rafka.client.drivers import thread
from tests.client.interfaces import QUICK_GROUPS, Interface


@pytest.fixture(params=["asyncio", "trio", "blocking"])
def interface(request):
    return Interface(request.param)


@pytest.fixture
def linger(monkeypatch):
    """Set the seconds that a closing link of any driver may take to send its remaining bytes."""

    def set_linger(seconds):
        for module in (aio, on_trio, thread):
            monkeypatch.setattr(module, "LINGER_S", seconds)

    return set_linger


@pytest.fixture(scope="module")
def module_broker():
    with rafka.testing.broker(settings=QUICK_GROUPS) as running:
        yield running


@pytest.fixture
def live(module_broker):
    yield module_broker
    module_broker.heal()


@pytest.fixture
def live_admin(live):
    with Admin(live.bootstrap) as admin:
        yield admin


@pytest.fixture
def own(live):
    """The name of a new topic with two partitions."""
    name = f"client-{uuid.uuid4().hex[:12]}"
    live.create_topic(name, 2)
    return name
