"""Connections between hosts: delivery, blocking, and the notice of closes and crashes."""

import pytest

from rafka.core.effects import Close, Dial, Fill, Pause, Resume, Send, SyncDir, Unread, Write
from rafka.core.events import Connected, Dialled, Disconnected, Filled
from rafka.core.types import ConnId, File, FileSlice
from rafka.sim.chaos.nemesis import Nemesis
from rafka.sim.faults import HEAVY
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.host_link import WINDOW_BYTES
from tests.sim.world.scripted_machine import DIALLED, PORT, ScriptedWorld

DATA = bytes(range(256)) * 40


def connected(seed=1, hosts=2, **how):
    stage = ScriptedWorld(seed, hosts, **how)
    stage.tell(1, Dial(DIALLED, stage.address(2), PORT))
    assert stage.puppet(1).heard_of(Dialled) == [Dialled(DIALLED)]
    return stage, stage.accepted(2)


def reasons(puppet, conn):
    return [event.reason for event in puppet.heard_of(Disconnected) if event.conn == conn]


def test_both_ends_learn_of_a_connection_and_by_which_addresses() -> None:
    stage, conn = connected()
    (event,) = stage.puppet(2).heard_of(Connected)
    assert conn > 0
    assert event.peer.startswith("10.0.0.1:")
    assert (event.local_host, event.local_port) == ("10.0.0.2", PORT)


def test_a_host_is_found_by_its_name_too() -> None:
    stage = ScriptedWorld()
    stage.tell(1, Dial(DIALLED, "node-2", PORT))
    assert stage.puppet(1).heard_of(Dialled) == [Dialled(DIALLED)]


@pytest.mark.parametrize("seed", range(8))
def test_data_arrives_whole_and_in_order_both_ways(seed) -> None:
    stage, conn = connected(seed)
    for at in range(0, len(DATA), 1000):
        stage.puppet(1).effects.append(Send(DIALLED, [DATA[at : at + 400], DATA[at + 400 : at + 1000]]))
        stage.puppet(2).effects.append(Send(conn, [DATA[at : at + 1000]]))
        stage.pass_time(1)
    stage.pass_time(50)
    assert stage.puppet(2).got[conn] == DATA
    assert stage.puppet(1).got[DIALLED] == DATA


def test_data_queued_while_dialling_is_sent_once_connected() -> None:
    stage = ScriptedWorld()
    stage.tell(1, Dial(DIALLED, stage.address(2), PORT), Send(DIALLED, [b"early"]))
    assert stage.puppet(2).got[stage.accepted(2)] == b"early"


def test_slices_of_files_and_fills_go_between_hosts() -> None:
    stage, conn = connected()
    stage.tell(2, Write(File("f"), 0, [DATA]), SyncDir(File("")))
    buffer = bytearray(600)
    stage.tell(1, Fill(DIALLED, memoryview(buffer)))
    stage.tell(2, Send(conn, [FileSlice(File("f"), 100, 700)]), ms=20)
    assert stage.puppet(1).heard_of(Filled) == [Filled(DIALLED)]
    assert bytes(buffer) + stage.puppet(1).got[DIALLED] == DATA[100:800]


def test_a_closed_port_refuses_and_an_unknown_address_times_out() -> None:
    stage = ScriptedWorld(hosts=3)
    stage.tell(1, Dial(ConnId(-1), stage.address(2), PORT + 1), Dial(ConnId(-2), "elsewhere", PORT))
    stage.hosts[2].crash(power=False)
    stage.tell(1, Dial(ConnId(-3), stage.address(3), PORT))
    assert reasons(stage.puppet(1), -1) == ["connection refused"]
    assert reasons(stage.puppet(1), -2) == []
    assert reasons(stage.puppet(1), -3) == ["connection refused"]
    stage.pass_time(10_000)
    assert reasons(stage.puppet(1), -2) == ["nobody answers"]


def test_an_abandoned_dial_is_reported_as_ended() -> None:
    stage = ScriptedWorld()
    stage.tell(1, Dial(DIALLED, "elsewhere", PORT))
    stage.tell(1, Close(DIALLED, "too late"))
    assert reasons(stage.puppet(1), DIALLED) == ["too late"]
    stage.pass_time(10_000)
    assert len(stage.puppet(1).heard_of(Disconnected)) == 1


@pytest.mark.parametrize("closes", [1, 2])
def test_a_close_is_heard_of_after_all_that_was_sent(closes) -> None:
    stage, conn = connected()
    ends = {1: DIALLED, 2: conn}
    stage.tell(closes, Send(ends[closes], [DATA]), Close(ends[closes], "enough"), ms=50)
    other = 3 - closes
    assert stage.puppet(other).got[ends[other]] == DATA
    assert reasons(stage.puppet(closes), ends[closes]) == ["enough"]
    assert reasons(stage.puppet(other), ends[other]) == ["closed by the peer"]


def test_a_peer_that_does_not_read_blocks_the_sender_with_bounded_memory() -> None:
    stage, conn = connected()
    stage.tell(2, Pause(conn))
    stage.tell(1, Send(DIALLED, [bytes(WINDOW_BYTES)]), ms=100)
    stage.tell(1, Send(DIALLED, [bytes(3 * WINDOW_BYTES)]), ms=100)
    wire = stage.hosts[1].process.network.wires[conn]
    assert len(wire._up) == WINDOW_BYTES
    stage.tell(2, Resume(conn), ms=200)
    assert len(stage.puppet(2).got[conn]) == 4 * WINDOW_BYTES


def test_unread_bytes_are_delivered_again_first() -> None:
    stage, conn = connected()
    stage.tell(1, Send(DIALLED, [b"one two"]), ms=100)
    stage.tell(2, Pause(conn), Unread(conn, memoryview(b"two")), ms=100)
    stage.tell(1, Send(DIALLED, [b" three"]), ms=100)
    assert stage.puppet(2).got[conn] == b"one two"
    stage.tell(2, Resume(conn), ms=100)
    assert stage.puppet(2).got[conn] == b"one twotwo three"


def test_a_kernel_takes_no_more_of_a_stream_once_it_is_full() -> None:
    stage, conn = connected()
    stage.tell(2, Pause(conn))
    for _ in range(40):
        stage.tell(1, Send(DIALLED, [bytes(WINDOW_BYTES // 8)]), ms=10)
    wire = stage.hosts[1].process.network.wires[conn]
    assert WINDOW_BYTES <= len(wire._up) <= 2 * WINDOW_BYTES
    stage.tell(2, Resume(conn), ms=1000)
    assert len(stage.puppet(2).got[conn]) == 5 * WINDOW_BYTES


def test_stopped_data_passes_only_after_its_release() -> None:
    stage, conn = connected()
    wire = stage.hosts[0].process.network.wires[DIALLED]
    stage.puppet(1).effects.append(Send(DIALLED, [DATA]))
    wire.stop()
    stage.tell(1, Send(DIALLED, [DATA]), ms=100)
    assert conn not in stage.puppet(2).got
    wire.release()
    stage.pass_time(100)
    assert stage.puppet(2).got[conn] == DATA + DATA


@pytest.mark.parametrize("power", [False, True])
@pytest.mark.parametrize("dies", [1, 2])
def test_a_crash_notifies_the_peer_and_not_the_dead_process(power, dies) -> None:
    stage, conn = connected()
    ends = {1: DIALLED, 2: conn}
    machine = stage.puppet(dies)
    heard = len(machine.heard)
    stage.hosts[dies - 1].crash(power=power)
    stage.pass_time(5)
    assert len(reasons(stage.puppet(3 - dies), ends[3 - dies])) == 1
    assert len(machine.heard) == heard


def test_a_silent_crash_is_noticed_late_or_on_sending_to_the_restarted_host() -> None:
    stage, conn = connected(kinds={"node.silent": HEAVY})
    stage.book.quiet = False
    host = stage.hosts[1]
    for _ in range(20):
        host.crash(power=True)
        if host.is_unreachable:
            break
        host.start()
        stage.tell(1, Dial(ConnId(-2 - host.lives), stage.address(2), PORT), ms=5)
    else:
        pytest.fail("it never was silent")
    known = [event.conn for event in stage.puppet(1).heard_of(Disconnected)]
    last = min(event.conn for event in stage.puppet(1).heard_of(Dialled))
    assert last not in known
    stage.tell(1, Dial(ConnId(-100), stage.address(2), PORT), ms=5)
    assert reasons(stage.puppet(1), -100) == [], "no refusal arrives"
    host.start()
    stage.tell(1, Send(last, [b"hello?"]), ms=10)
    assert reasons(stage.puppet(1), last) == ["reset by peer"]
    assert conn not in host.process.network.wires


def test_a_cut_holds_up_and_lets_go_and_loses_nothing() -> None:
    stage, conn = connected()
    cut = stage.links.cut([("node-1", "node-2")])
    stage.tell(1, Send(DIALLED, [b"held"]))
    stage.tell(2, Send(conn, [b"passes"]), ms=500)
    assert conn not in stage.puppet(2).got
    assert stage.puppet(1).got[DIALLED] == b"passes", "a cut is one-way"
    stage.links.heal(cut)
    stage.pass_time(300)
    assert stage.puppet(2).got[conn] == b"held"


def test_cuts_add_up_and_are_healed_each_for_itself() -> None:
    stage, conn = connected()
    one, other = (stage.links.cut([("node-1", "node-2")]) for _ in range(2))
    stage.tell(1, Send(DIALLED, [b"held"]))
    stage.links.heal(one)
    stage.links.heal(one)
    stage.pass_time(500)
    assert conn not in stage.puppet(2).got
    stage.links.heal(other)
    stage.pass_time(300)
    assert stage.puppet(2).got[conn] == b"held"
    assert not stage.links.closed


def test_dialling_over_a_cut_waits_and_then_succeeds_or_has_failed() -> None:
    stage = ScriptedWorld(hosts=3)
    short = stage.links.cut([("node-1", "node-2")])
    stage.links.cut([("node-3", "node-1")])
    stage.tell(1, Dial(ConnId(-1), stage.address(2), PORT), Dial(ConnId(-2), stage.address(3), PORT), ms=500)
    stage.links.heal(short)
    stage.pass_time(1500)
    assert stage.puppet(1).heard_of(Dialled) == [Dialled(ConnId(-1))]
    stage.pass_time(9000)
    assert reasons(stage.puppet(1), -2) == ["nobody answers"]


def test_healing_reaches_both_ends_of_a_connection_that_is_being_dialled() -> None:
    stage = ScriptedWorld(kinds={"net.slow": HEAVY})
    stage.book.quiet = False
    stage.links.cut([("node-1", "node-2")])
    stage.tell(1, *[Dial(ConnId(-number), stage.address(2), PORT) for number in range(1, 60)], ms=100)
    assert any(wire.outbound.pace for wire in stage.hosts[0].process.network.wires.values())
    Nemesis(stage, RandomStream(1)).heal()
    stage.pass_time(1500)
    accepted = stage.hosts[1].process.network.wires.values()
    assert [wire.outbound.pace for wire in accepted] == [0] * 59


def test_a_crash_behind_a_cut_is_learnt_of_when_that_is_healed() -> None:
    stage, _ = connected()
    cut = stage.links.cut([("node-2", "node-1")])
    stage.hosts[1].crash(power=False)
    stage.pass_time(2000)
    assert reasons(stage.puppet(1), DIALLED) == []
    stage.links.heal(cut)
    stage.pass_time(300)
    assert len(reasons(stage.puppet(1), DIALLED)) == 1


def test_a_close_over_a_cut_ends_at_once_at_the_closing_end() -> None:
    stage, conn = connected()
    cut = stage.links.cut([("node-1", "node-2"), ("node-2", "node-1")])
    stage.tell(1, Send(DIALLED, [DATA]), Close(DIALLED, "too slow"), ms=20)
    assert reasons(stage.puppet(1), DIALLED) == ["too slow"]
    stage.links.heal(cut)
    stage.pass_time(500)
    assert len(reasons(stage.puppet(2), conn)) == 1


def test_only_the_core_is_healed() -> None:
    stage = ScriptedWorld(hosts=3)
    names = [host.name for host in stage.hosts]
    stage.links.cut([(one, other) for one in names for other in names if one != other])
    stage.links.heal_among(names[:2])
    assert stage.links.closed == {
        ("node-1", "node-3"),
        ("node-3", "node-1"),
        ("node-2", "node-3"),
        ("node-3", "node-2"),
    }
    stage.links.heal_all()
    assert not stage.links.closed


@pytest.mark.parametrize("kind", ["net.reset", "net.half-open"])
def test_an_abandoned_connection_is_reported_once(kind) -> None:
    for seed in range(12):
        stage = ScriptedWorld(seed, kinds={kind: HEAVY})
        stage.book.quiet = False
        stage.tell(1, Dial(DIALLED, stage.address(2), PORT))
        for _ in range(600):
            stage.tell(1, Send(DIALLED, [b"x"]), ms=1)
        stage.pass_time(20_000)
        ended = [
            (event.conn, event.reason) for n in (1, 2) for event in stage.puppet(n).heard_of(Disconnected)
        ]
        if ended:
            assert len(ended) == 2, "each end learns once"
            return
    pytest.fail("it never struck")


def test_other_hosts_do_not_move_the_first_ones_weather_and_chance() -> None:
    first = [ScriptedWorld(3, hosts, latencies=None).hosts[0] for hosts in (2, 3, 5)]
    assert first[0].latencies == first[1].latencies == first[2].latencies
    assert len({host.process.now.wall for host in first}) == 1
    assert len({host.process.now.mono for host in first}) == 1


def test_every_host_has_weather_and_clocks_of_its_own() -> None:
    hosts = ScriptedWorld(3, 5, latencies=None).hosts
    assert len({host.process.now.mono for host in hosts}) == 5
    assert any(host.latencies != hosts[0].latencies for host in hosts[1:])


def test_the_same_seed_is_the_same_history_and_another_is_another() -> None:
    def digest(seed):
        stage = ScriptedWorld(seed, latencies=None)
        stage.tell(1, Dial(DIALLED, stage.address(2), PORT), Send(DIALLED, [DATA]), ms=100)
        return stage.trace.digest

    assert digest(4) == digest(4)
    assert digest(4) != digest(5)


def test_a_pause_that_would_last_for_ever_can_be_ended() -> None:
    stage = ScriptedWorld()
    process = stage.hosts[0].process
    process.stall(1 << 61)
    stage.pass_time(50)
    turns = process.turns
    stage.tell(1, Dial(DIALLED, stage.address(2), PORT), ms=500)
    assert (process.turns, stage.puppet(1).heard_of(Dialled)) == (turns, [])
    process.wake()
    stage.pass_time(5)
    assert stage.puppet(1).heard_of(Dialled) == [Dialled(DIALLED)]
