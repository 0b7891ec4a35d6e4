"""A tenant that sends ten times its quota raises the 99th percentile of another by at most 20 %.

A simulated turn takes the same time whatever it does. Here the broker is also busy for each request and each byte, so
tenants compete for it.
"""

from statistics import quantiles

from rafka.core.events import Received
from rafka.core.time_units import MS
from rafka.sim.clients.scripted_client import ScriptedClient, Wait
from rafka.sim.random_streams import RandomStream
from rafka.sim.tenants.client import creation, produce_request
from rafka.sim.tenants.listeners import TenantNetwork, tenant_change, with_tenant_listeners
from rafka.sim.world.broker import broker
from rafka.sim.world.process import HostLatencies
from rafka.sim.world.world import World

RECORD_BYTES = 4000
QUOTA_REQUESTS = 100
"""Per second. They take 8 % of the broker's time."""
REQUEST_NS, BYTE_NS = 50_000, 180
WARM_UP_MS = 400
"""The quota allows a burst of one second's worth, which is over by then."""


def world_with_cpu(seed):
    settings = with_tenant_listeners({"listeners": "PLAINTEXT://127.0.0.1:9092", "flush": "os"}, "127.0.0.1")

    def boot(entropy, now):
        server = broker(settings)(entropy, now)
        handle = server.handle

        def handle_slowly(event, now):
            if isinstance(event, Received):
                begin = max(world.process.stalled_until, world.time_ns)
                world.process.stalled_until = begin + REQUEST_NS + BYTE_NS * len(event.data)
            handle(event, now)

        server.handle = handle_slowly
        return server

    world = World(seed, boot, latencies=HostLatencies(disk_ns=10_000, net_ns=10_000, turn_ns=2_000))
    return world


def quiet_p99(seed, factor, *, has_quota=True, time_ms=3000):
    """Return the latency of alpha while `factor` producers of beta each try to use its whole quota."""
    world, topics, latencies = world_with_cpu(seed), {}, []

    def set_up():
        quota = {"producer_byte_rate": QUOTA_REQUESTS * (RECORD_BYTES + 70)} if has_quota else {}
        for number, name in enumerate(("alpha", "beta"), 1):
            _, created = yield [
                tenant_change(name, {"id": "new", **quota}),
                creation(f"_tenant.{name}.{number}.t"),
            ]
            topics[name] = created.topics[0].topic_id

    def producer(tenant, size, rate, chance):
        request, due = produce_request(topics[tenant], bytes(size)), world.time_ns
        while world.time_ns < begin + time_ms * MS:
            due += chance.below(2000 * MS // rate)
            yield Wait(max(0, due - world.time_ns) / MS)
            sent = world.time_ns
            (response,) = yield [request]
            assert response.responses[0].partition_responses[0].error_code == 0
            if tenant == "alpha" and sent > begin:
                latencies.append(world.time_ns - sent)

    world.add_script("set-up", set_up())
    world.run()
    begin = world.time_ns + WARM_UP_MS * MS
    for number, load in enumerate([("alpha", 10, 300), *[("beta", RECORD_BYTES, QUOTA_REQUESTS)] * factor]):
        script = producer(*load, RandomStream(seed, str(number)))
        world.join(ScriptedClient(f"producer-{number}", script, TenantNetwork(world, load[0])))
    world.run()
    return quantiles(latencies, n=100)[-1]


def test_a_quota_shields_the_other_tenant():
    seed = 1
    bound = 1.2 * quiet_p99(seed, 1)
    assert quiet_p99(seed, 10) <= bound < quiet_p99(seed, 10, has_quota=False, time_ms=500)
