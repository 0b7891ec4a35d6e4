"""A fetch passes through its named states, and the handler's tables agree with them after every turn."""

import pytest

from rafka.core import scheduler
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.node.datapath import fetch
from rafka.core.node.datapath.delayed_fetch import FetchState
from rafka.core.record.builder import build_batch
from rafka.sim.clients import requests
from tests.core.node.world import World


class WatchedBroker(World):
    """A broker with a topic of two partitions, which collects the states that fetches have between turns."""

    def __init__(self):
        self.states = set()
        self.closes_in = None
        """The state in which a fetch's client hangs up."""
        super().__init__()
        self.create("t", 2)

    def turn(self):
        effects = super().turn()
        self.node.fetches.check()
        for waiting in self.waiting():
            self.states.add(waiting.state)
            if waiting.state is self.closes_in:
                self.closes_in = None
                self.clients[waiting.conn].close()
                assert waiting.state is FetchState.ENDED
        return effects

    def waiting(self):
        return [waiting for fetches in self.node.fetches._of_conn.values() for waiting in fetches]

    def write(self):
        batch = bytes(build_batch([b"value"], timestamp=self.now.wall))
        self.connect().ask(requests.produce(batch, "t"), 8)

    def consumers(self, count):
        clients = [self.connect() for _ in range(count)]
        partitions = [FetchPartition(partition=index, partition_max_bytes=1000) for index in range(2)]
        topics = [FetchTopic(topic="t", partitions=partitions)]
        for client in clients:
            client.send(FetchRequest(topics=topics, min_bytes=1, max_wait_ms=500, session_epoch=-1), 11)
        self.run()
        return clients


LIMITS = {
    FetchState.POSTPONED: (scheduler, "TURN_BUDGET_NS"),
    FetchState.DIVIDED: (fetch, "WORK_A_STEP"),
    FetchState.PACED: (fetch, "WIDE_PARTITIONS"),
}


@pytest.mark.parametrize("hangs_up", [False, True])
@pytest.mark.parametrize("state", [FetchState.PARKED, FetchState.LOOKING_UP, *LIMITS])
def test_a_fetch_leaves_each_waiting_state_with_a_response_or_with_its_connection(
    state, hangs_up, monkeypatch
):
    if state in LIMITS:
        monkeypatch.setattr(*LIMITS[state], 1)
    broker = WatchedBroker()
    if state is FetchState.LOOKING_UP:
        broker.write()
        broker.wait(60_000)  # the batch must now be checked before it is served
    broker.closes_in = state if hangs_up else None
    clients = broker.consumers(8)
    broker.write()
    broker.wait(100)
    assert state in broker.states
    assert sum(len(client.answers()) for client in clients) == 8 - hangs_up
    assert not broker.waiting()


def test_the_check_notices_a_state_that_its_table_does_not_show():
    broker = WatchedBroker()
    broker.consumers(1)
    (parked,) = broker.waiting()
    only_in_purgatory = {FetchState.PARKED, FetchState.POSTPONED, FetchState.GATHERING}
    for state in set(FetchState) - only_in_purgatory:
        parked.state = state
        with pytest.raises(AssertionError):
            broker.node.fetches.check()
