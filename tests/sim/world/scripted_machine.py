"""A machine that performs the effects that a test gives it, and records its events."""

from rafka.core.effects import Listen, Stop
from rafka.core.events import Received, Terminated
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Token
from rafka.sim.world.process import HostLatencies
from rafka.sim.world.world import World

EVEN = HostLatencies(disk_ns=10_000, net_ns=10_000, turn_ns=1_000)
PORT = 9092


class ScriptedMachine:
    """heard: every event; got: bytes by connection. The machine checks for work every half millisecond."""

    def __init__(self, now, *, listens=True):
        self.heard = []
        self.got = {}
        self.effects = [Listen("", PORT, Token(1))] if listens else []
        self.next = now.mono

    def handle(self, event, now):
        if isinstance(event, Received):
            self.got[event.conn] = self.got.get(event.conn, b"") + bytes(event.data)
        elif isinstance(event, Terminated):
            self.effects.append(Stop(0))
        self.heard.append(event)

    def tick(self, now):
        self.next = MonoNs(now.mono + MS // 2)

    def drain(self):
        effects, self.effects = self.effects, []
        return effects

    def deadline(self):
        return self.next

    def check(self):
        pass

    def heard_of(self, kind):
        return [event for event in self.heard if isinstance(event, kind)]


class ScriptedWorld(World):
    """A world with a ScriptedMachine on each host."""

    def __init__(self, seed=1, hosts=2, *, kinds=None, listens=True, latencies=EVEN):
        def boot(_entropy, now):
            return ScriptedMachine(now, listens=listens)

        super().__init__(seed, [boot] * hosts, levels=kinds or {}, latencies=latencies)
        self.pass_time(2)

    def puppet(self, number):
        return self.hosts[number - 1].process.machine

    def tell(self, number, *effects, ms=3):
        """Give a machine effects to perform, and advance time."""
        self.puppet(number).effects += effects
        self.pass_time(ms)

    def address(self, number):
        return self.hosts[number - 1].address

    def accepted(self, number):
        """The connection that a machine accepted last."""
        from rafka.core.events import Connected

        return self.puppet(number).heard_of(Connected)[-1].conn


DIALLED = ConnId(-1)
