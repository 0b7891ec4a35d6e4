"""Runs under the second or third release: writes snapshots of simulated nodes, each with the secrets of its settings.

second_freezer.py DIRECTORY NODES:PROFILE:SEED...
"""

import pickle
import sys
from contextlib import suppress
from pathlib import Path

import attrs

from rafka.core.recording.frozen import FreezeError, freeze
from rafka.net.server import Server
from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run

INTERVAL_NS = 400_000_000


class Enough(BaseException):
    """Ends a run after its last snapshot. An Exception would become the run's violation."""


def write_snapshots(directory, nodes, profile, seed):
    def take(world):
        for host in world.hosts:
            if host.process is not None:
                server = Server.__new__(Server)
                for field in attrs.fields(Server):
                    setattr(server, field.name, getattr(host.process.machine, field.name))
                with suppress(FreezeError):
                    secrets = {name: one.reveal() for name, one in server.node.settings.secrets.items()}
                    data = pickle.dumps((freeze(server, server.node.entropy), secrets))
                    Path(directory, f"{nodes}-{profile}-{host.name}-{world.time_ns}").write_bytes(data)
        if world.time_ns >= 4 * INTERVAL_NS:
            raise Enough
        world.at(world.time_ns + INTERVAL_NS, take, world)

    run(
        int(seed),
        with_nodes(profile_of(profile), int(nodes)),
        time_ms=1000,
        history=False,
        prepare=lambda one: one.world.at(INTERVAL_NS, take, one.world),
    )


if __name__ == "__main__":
    for scenario in sys.argv[2:]:
        with suppress(Enough):
            write_snapshots(sys.argv[1], *scenario.split(":"))
