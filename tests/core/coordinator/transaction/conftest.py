"""A broker in memory with the topic "t" of two partitions, and started producers of both protocols."""

import pytest

from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from tests.core.coordinator.transaction.producer import RawProducer
from tests.core.node.world import World


class TransactionWorld(World):
    """stalled: a directory whose disk operations wait until `resume`."""

    stalled = None

    def __init__(self, **settings):
        self.held = []
        super().__init__(transaction_state_log_num_partitions="2", **settings)
        self.topic_id = self.create("t", 2)
        self.ask(FindCoordinatorRequest(key_type=1, coordinator_keys=["tx"]))

    def ask(self, request, version=None):
        return self.connect().ask(request, version)

    def producer(self, name="tx", protocol=2, timeout_ms=60_000):
        producer = RawProducer(self.ask, name, protocol=protocol)
        assert producer.init(timeout_ms) == 0
        return producer

    def begin(self, request, version=None):
        """Send a request that is not answered yet; return its client."""
        client = self.connect()
        client.send(request, version)
        self.run()
        assert not client.answers()
        return client

    def perform(self, effect):
        if self.stalled and getattr(effect, "file", "").startswith(self.stalled):
            self.held.append(effect)
        else:
            super().perform(effect)

    def resume(self):
        held, self.held, self.stalled = self.held, [], None
        for effect in held:
            self.perform(effect)
        self.run()

    def boot(self):
        self.held, self.stalled = [], None
        super().boot()

    @property
    def runtime(self):
        return self.node.coordinators.find("__transaction_state")


@pytest.fixture
def world():
    return TransactionWorld()


@pytest.fixture(params=[1, 2], ids="protocol{}".format)
def producer(request, world):
    return world.producer(protocol=request.param)
