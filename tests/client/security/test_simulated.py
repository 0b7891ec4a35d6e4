"""A producer in the simulator, whose sessions expire while it has requests in flight."""

import pytest

from rafka.client import ClientSecurity
from rafka.client.producer.machine import ProducerMachine
from rafka.client.settings import ClientSettings, ProducerSettings
from rafka.core.events import KeysFetched
from rafka.net.compression import Compression
from rafka.sim.authentication.issuer import SimIssuer
from rafka.sim.authentication.settings import LISTENER, PORT, SCRAM, SESSION_MS, USER, with_sasl_listener
from rafka.sim.clients.library_driver import LibraryClient
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.broker import broker
from rafka.sim.world.world import World

RECORDS = 300


@pytest.mark.parametrize("has_faults", [False, True])
@pytest.mark.parametrize(("seed", "mechanism"), list(enumerate(["PLAIN", SCRAM, "OAUTHBEARER"])))
def test_records_arrive_once_and_in_order_across_sessions(seed, mechanism, has_faults):
    chance = RandomStream(seed, "producer")
    world, issuer = (
        World(seed, broker(with_sasl_listener({"listeners": "PLAINTEXT://127.0.0.1:9092"}, "127.0.0.1"))),
        SimIssuer(chance),
    )
    world.pass_time(1000)
    world.process.fetched(KeysFetched(LISTENER, issuer.jwks))
    login = {"sasl.username": USER[0], "sasl.password": USER[1]}
    if mechanism == "OAUTHBEARER":
        login = {"sasl.oauthbearer.token": lambda: issuer.token(USER[0], world.process.now.wall + 2000)}
    security = ClientSecurity({"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism} | login)
    settings = ClientSettings(f"127.0.0.1:{PORT}", security=security)
    machine, deliveries = ProducerMachine(settings, ProducerSettings(linger_ms=0), chance, Compression()), []

    def user():
        for _ in range(RECORDS):
            deliveries.append(machine.send("orders", b"x", client.now))
            if has_faults and chance.happens(0.1):
                client.hang_up()
            yield Wait(chance.below(SESSION_MS * 2) if chance.happens(0.1) else chance.below(10) / 10)
        yield machine.flush()

    client = LibraryClient("producer", machine, user, world, chance)
    world.join(client)
    world.run()
    assert [(one.error, one.offset) for one in deliveries] == [(None, offset) for offset in range(RECORDS)]
    assert (world.conns > 1) == has_faults
