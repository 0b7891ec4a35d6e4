"""Runs one seeded program of requests against Apache Kafka and Rafka, and compares what it sees, step by step.

A program is a generator function of a `Wire`, a `Random` and a unique name. It yields one comparable value per step,
without ids and times that a broker chooses. RAFKA_TEST_SEEDS sets the number of seeds.
"""

import os
from contextlib import closing
from random import Random

from rafka.client.drivers.direct import DirectConnection
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from tests.clients.support import PATIENCE, create, unique, until

SEEDS = range(int(os.environ.get("RAFKA_TEST_SEEDS", "4")))


class Wire:
    """A connection to a lone broker."""

    def __init__(self, address):
        host, port = address.rsplit(":", 1)
        self.address = address
        self._connection = DirectConnection((host, int(port)), "differential", PATIENCE)
        self._connection.handshake()

    def ask(self, request, version=None):
        socket, session = self._connection.socket, self._connection.session
        socket.sendall(session.send(request, version=version))
        while data := socket.recv(1 << 16):
            if responses := session.receive(memoryview(data)):
                return responses[0]
        raise EOFError(f"{self.address} closed the connection after {request}")

    def find_coordinator(self, key, key_type=0):
        """Wait until a key has a coordinator. Kafka's may still be loading."""
        request = FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key])
        until(lambda: not self.ask(request).coordinators[0].error_code, f"{key} has a coordinator")

    def await_metadata(self):
        """Wait until the replicas and the coordinators know of all changes that were answered or shown so far.

        Kafka shows a change to clients before it tells these, but it tells them before it shows the next one.
        """
        for _ in range(2):  # the first may be published together with those changes
            create(self.address, unique("later"))

    def close(self):
        self._connection.close()


def compare(program, seed, kafka, rafka):
    """Fail at the first step in which the brokers differ; return all steps."""
    name, steps = unique(program.__name__), []
    with closing(Wire(kafka)) as theirs, closing(Wire(rafka)) as ours:
        runs = [program(wire, Random(seed), name) for wire in (theirs, ours)]
        for expected, found in zip(*runs, strict=True):
            assert found == expected, "\n".join(
                [*map(str, steps[-20:]), f"Kafka: {expected}", f"Rafka: {found}"]
            )
            steps.append(found)
    return steps
