"""The way between two sites: its delay, its bandwidth and its cuts, in virtual time."""

from rafka.core.effects import Close, Dial, Send
from rafka.core.events import Dialled, Disconnected
from rafka.core.time_units import MS
from rafka.core.types import ConnId
from rafka.sim.world.world import World
from tests.sim.world.scripted_machine import DIALLED, PORT, ScriptedMachine, ScriptedWorld


def apart(**way):
    """Return a world whose first host, in the east, has dialled the second, in the west."""
    stage = ScriptedWorld(hosts=3)
    stage.sites.place("east", ["node-1", "node-3", "user"])
    stage.sites.place("west", ["node-2"])
    stage.sites.connect("east", "west", **way)
    stage.tell(1, Dial(DIALLED, "node-2", PORT), ms=0)
    stage.run(lambda: stage.puppet(1).heard_of(Dialled))
    return stage, stage.accepted(2)


def ms_until(stage, condition):
    began = stage.time_ns
    stage.run(condition, limit_ms=5000)
    return (stage.time_ns - began) // MS


class User:
    entity = "user"

    def __init__(self):
        self.heard = []

    def received(self, _wire, data):
        self.heard.append(data)

    def lost(self, _wire):
        self.heard.append(None)


def test_a_dial_takes_a_round_trip_and_each_byte_half_of_one():
    stage, conn = apart(round_trip_ms=100)
    assert 102 <= stage.time_ns // MS <= 104
    got = stage.puppet(2).got
    stage.tell(1, Send(DIALLED, [b"a"]), ms=20)
    stage.tell(1, Send(DIALLED, [b"b"]), Close(DIALLED, "done"), ms=0)
    assert ms_until(stage, lambda: conn in got) in (30, 31)
    assert (got[conn], stage.puppet(2).heard_of(Disconnected)) == (b"a", [])
    assert ms_until(stage, lambda: stage.puppet(2).heard_of(Disconnected)) in (19, 20, 21)
    assert got[conn] == b"ab"


def test_hosts_of_one_site_are_near():
    stage, _ = apart(round_trip_ms=100)
    stage.tell(1, Dial(ConnId(-2), "node-3", PORT))
    assert len(stage.puppet(1).heard_of(Dialled)) == 2


def test_connections_share_the_bandwidth_of_their_direction():
    stage, first = apart(round_trip_ms=20, bytes_per_s=1_000_000)
    stage.tell(3, Dial(DIALLED, "node-2", PORT), ms=30)
    second, got, data = stage.accepted(2), stage.puppet(2).got, bytes(range(250)) * 400
    for number, conn in ((1, DIALLED), (3, DIALLED), (2, first)):
        stage.tell(number, Send(conn, [data]), ms=0)
    assert 110 <= ms_until(stage, lambda: stage.puppet(1).got.get(DIALLED) == data) <= 113
    assert 97 <= ms_until(stage, lambda: got.get(first) == got.get(second) == data) <= 103
    assert stage.sites.route("node-1", "node-2").carried == 2 * len(data)


def test_a_power_cut_loses_what_has_not_left():
    stage, conn = apart(round_trip_ms=20, bytes_per_s=1_000_000)
    stage.tell(1, Send(DIALLED, [bytes(200_000)]), ms=50)
    stage.hosts[0].crash(power=True, is_silent=True)
    stage.pass_time(300)
    assert 40_000 <= len(stage.puppet(2).got[conn]) <= 61_000


def test_a_cut_has_one_direction():
    stage, conn = apart(round_trip_ms=20)
    cut = stage.links.cut(stage.sites.paths("east", "west"))
    stage.tell(1, Send(DIALLED, [b"out"]))
    stage.tell(2, Send(conn, [b"back"]), ms=100)
    assert (stage.puppet(1).got, stage.puppet(2).got) == ({DIALLED: b"back"}, {})
    stage.links.heal(cut)
    stage.run(lambda: stage.puppet(2).got.get(conn) == b"out", limit_ms=300)
    assert set(stage.sites.around("west")) == {*cut.paths, *stage.sites.paths("west", "east")}


def test_a_client_is_as_far_away_as_its_site():
    stage, _ = apart(round_trip_ms=100)
    user = User()
    wire = stage.dial(user, ("node-2", PORT))
    wire.send(b"ask")
    assert ms_until(stage, lambda: wire.conn in stage.puppet(2).got) in (50, 51)
    stage.tell(2, Send(wire.conn, [b"!"]), Close(wire.conn, "done"), ms=0)
    assert ms_until(stage, lambda: None in user.heard) in (50, 51)
    assert user.heard == [b"!", None]


def test_an_added_cluster_is_reached_from_a_lone_host_and_left_to_its_owner():
    def boot(_entropy, now):
        return ScriptedMachine(now)

    world, crashed = World(1, boot), []
    world.on_crash = lambda host, _: crashed.append(host.name)
    (added,) = world.add_cluster("copy", [boot], starts=False)
    assert (added.process, added.address, len(world.hosts)) == (None, "10.1.0.1", 1)
    added.start()
    world.pass_time(50)
    world.process.machine.effects += [Dial(DIALLED, "copy-1", PORT), Send(DIALLED, [b"hello"])]
    world.run(lambda: list(added.process.machine.got.values()) == [b"hello"], limit_ms=1000)
    added.crash(power=True)
    world.crash(power=True)
    assert crashed == ["broker"]
