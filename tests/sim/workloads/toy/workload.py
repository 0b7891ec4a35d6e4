"""A whole workload: visitors ask for the brokers, and a fault of its own makes one of them misread the answer."""

from functools import partial

from rafka.core.api.metadata_request import MetadataRequest
from rafka.sim.clients.broker_route import RoutedClients
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.fault_profiles import Profile, swarm
from rafka.sim.faults import kinds_of
from rafka.sim.knobs import Knob
from rafka.sim.oracles.ledger import Violation
from rafka.sim.workloads.interface import Workload, WorkloadClients

VISITORS = Knob("visitors", "The clients that ask for the brokers.", highest=5)
RACK = "attic"


class Visitors(WorkloadClients):
    def __init__(self, world, shared, chance):
        self._shared = shared
        self._clients = RoutedClients(world, chance)
        self._misreads = world.book.source("visitor.misread", "visitors")

    def factories(self):
        names = [f"visitor-{number}" for number in range(self._shared.knobs[VISITORS])]
        return {name: partial(self._clients.start, name, self._visit) for name in names}

    def _visit(self, name, route, chance):
        while not self._shared.is_over:
            response = yield from route.ask(MetadataRequest(topics=[]))
            for broker in response.brokers if response else ():
                rack = "cellar" if self._misreads and self._misreads.strikes() else broker.rack
                if rack != RACK:
                    raise Violation("TY1", f"{name} finds broker {broker.node_id} in the {rack}")
                self._shared.ledger.count("TY1")
            yield Wait(chance.below(40))


WORKLOAD = Workload(
    profile=Profile(
        "toy", swarm("client"), time_ms=200, knobs={VISITORS.name: 2, "producers": 1, "groups": 0}
    ),
    knobs=[VISITORS],
    promises={"TY1": "Every broker is in its rack"},
    clients=Visitors,
    settings={"broker.rack": RACK},
    faults=kinds_of("visitor", [("misread", 0.1, 0.5, "a visitor misreads an answer")]),
)
