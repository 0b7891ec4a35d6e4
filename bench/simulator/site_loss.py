"""Measure, in virtual time, how long writes pause when one of two sites loses power.

    python bench/simulator/site_loss.py --seeds 10

The cluster is that of the profile `stretch`, with default timeouts and the automatic limit. The lost site leads every
partition, and falls silent. One producer for each partition runs in the other site, with a request timeout of 1 s.
"""

import argparse
from statistics import median

import attrs

from rafka.client import ClientEnvironment, make_producer
from rafka.core.config.racks import AUTO_LIMIT, LEADER_RACK
from rafka.core.time_units import MS
from rafka.sim.clients.library_driver import LibraryClient
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.profile import profile_of
from rafka.sim.stretch.run import StretchRun
from rafka.sim.world.cluster import TIMES, node_of


class SiteLoss(StretchRun):
    def _cluster_settings(self, number, address):
        pairs = super()._cluster_settings(number, address) | {LEADER_RACK: "west"}
        return {name: text for name, text in pairs.items() if name not in TIMES}

    def measure(self):
        """Return the longest pause in seconds, and whether the active controller was in the lost site."""
        world = self.world
        self._begin()
        self._configure({AUTO_LIMIT: "true"})
        acknowledged = [[] for _ in range(self.knobs.partitions)]
        for index, times in enumerate(acknowledged):
            self._write(index, times)
        world.run(lambda: all(acknowledged))
        world.pass_time(2000 + self.chance.below(2000))
        had_controller = any(node_of(host).quorum.is_active for host in self.sites["west"])
        self.site_faults.cut_power("west")
        lost_ns = world.time_ns
        world.run(lambda: all(times[-1] > lost_ns + 1000 * MS for times in acknowledged))
        resumed = (next(at for at in times if at > lost_ns + 1000 * MS) for times in acknowledged)
        return (max(resumed) - lost_ns) / 1e9, had_controller

    def _write(self, index, times):
        name, topic = f"writer-{index}", next(iter(self.shared.topics))
        chance = self.chance.fork(name)
        bootstrap, settings = self.shared.bootstrap.split(","), {"request_timeout_ms": 1000}
        machine = make_producer(bootstrap, settings, ClientEnvironment(entropy=chance))

        def user():
            while True:
                yield (delivery := machine.send(topic, name.encode(), client.now, partition=index))
                delivery.result()
                times.append(self.world.time_ns)
                yield Wait(50)

        client = LibraryClient(name, machine, user, self.world, chance)
        self.world.sites.place("east", [name])
        self.world.join(client)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seeds", type=int, default=10)
    profile = attrs.evolve(profile_of("stretch"), faults={}, is_plain=True)
    seeds = range(1, parser.parse_args().seeds + 1)
    results = [SiteLoss(seed, profile, None, None, None, False, False, None).measure() for seed in seeds]
    for had_controller, where in ((False, "elsewhere"), (True, "in the lost site")):
        if pauses := [pause for pause, had in results if had == had_controller]:
            print(
                f"controller {where}: median {median(pauses):.1f} s, at most {max(pauses):.1f} s, {len(pauses)} seeds"
            )


if __name__ == "__main__":
    main()
