"""Live brokers that an operator unregisters register again, and clients and replicas keep working."""

import pytest

from rafka.core.api.unregister_broker_request import UnregisterBrokerRequest
from rafka.core.api.unregister_broker_response import UnregisterBrokerResponse
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run
from rafka.sim.runs.cluster import ReplicatedRun


class Forgetful(ReplicatedRun):
    def _chaos(self):
        self.world.add_script("forgetful", self._forget(), timeout_ms=1000)
        super()._chaos()

    def _forget(self):
        number = 0
        while self._phase == "chaos":
            yield Wait(150)
            number = number % len(self.world.hosts) + 1
            answer = yield from self.shared.ask(UnregisterBrokerRequest(broker_id=number))
            if isinstance(answer, UnregisterBrokerResponse) and not answer.error_code:
                self.ledger.count("brokers unregistered")


@pytest.mark.long
@pytest.mark.parametrize("profile", ["calm", "default"])
def test_a_cluster_that_forgets_its_brokers_keeps_every_promise(profile):
    unregistered = 0
    for seed in range(1, 5):
        outcome = run(seed, with_nodes(profile_of(profile), 3), kind=Forgetful, time_ms=1500)
        assert outcome.violation == "", seed
        unregistered += outcome.checked.get("brokers unregistered", 0)
        if seed > 1 and unregistered >= 4:
            break
    assert unregistered >= 4
