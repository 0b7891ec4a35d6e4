"""Two replicated registers for a world of several hosts: a naive one and a correct one.

In the naive register, the lowest reachable host is the primary. It acknowledges from memory, updates its backups
every 20 ms, and never syncs its file. A restarted host continues from its file, and leads if it is the lowest. A
client that cannot reach the primary uses another host.

The correct register is that of Attiya, Bar-Noy and Dolev (1995), with many writers. A node queries all nodes for
the newest value, and stores the new value (for a write) or the newest (for a read) on a majority before it
responds. A node syncs a value before it acknowledges it.
"""

import json
from struct import Struct
from zlib import crc32

from rafka.core.effects import Close, Dial, Listen, Read, Send, Stop, Sync, SyncDir, Write
from rafka.core.events import (
    Connected,
    Dialled,
    Disconnected,
    Done,
    Failed,
    Loaded,
    Received,
    Synced,
    Terminated,
)
from rafka.core.time_units import MS
from rafka.core.types import ConnId, File, MonoNs, Token
from rafka.sim.chaos.nemesis import Nemesis
from rafka.sim.check.judge import judge
from rafka.sim.check.reader import read
from rafka.sim.faults import HEAVY
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.world import World
from tests.sim.world.scripted_machine import EVEN, PORT

LOG = File("register")
FRAME = Struct(">cBHIqqq")
"""Kind, node, 0, operation, counter, tie, value."""
RECORD = Struct(">qqqII")
SIZE = FRAME.size
TICK_NS = 5 * MS
SILENT_NS = 100 * MS
GONE_NS = 700 * MS
RETRY_NS = 150 * MS
UNASKED, READING, WRITING = range(3)


class Member:
    """A node with a framed connection to each other node."""

    def __init__(self, number, count, entropy, now, told):
        self.number, self.told = number, told
        self.others = [n for n in range(1, count + 1) if n != number]
        self.effects = [Read(LOG, 0, 1 << 20, Token(1))]
        self.token, self.last = 10, 0
        self.next = now.mono
        self.ways = {}
        """Node → the connection dialled to it, which may not be established yet."""
        self.standing = set()
        self.redial = dict.fromkeys(self.others, now.mono)
        self.bytes = {}
        self.heard_at = {}
        """Connection → the time of its last input."""
        self.nonce = entropy.below(1 << 16)
        self.is_open = False

    def handle(self, event, now):
        match event:
            case Loaded():
                self.load(event.data)
            case Failed():
                if event.op != "read":
                    self.effects.append(Stop(1))
                elif event.token == 1:
                    self.load(b"")
            case Connected():
                self.heard_at[event.conn] = now.mono
            case Dialled():
                self.standing.add(event.conn)
                self.heard_at[event.conn] = now.mono
            case Received():
                self.cut(event.conn, bytes(event.data), now)
            case Disconnected():
                self.lost(event.conn, now)
            case Synced():
                self.synced(event.token, now)
            case Done():
                self.named()
            case Terminated():
                self.effects.append(Stop(0))

    def cut(self, conn, data, now):
        self.heard_at[conn] = now.mono
        data = self.bytes.get(conn, b"") + data
        while len(data) >= SIZE:
            kind, node, _, op, counter, tie, value = FRAME.unpack_from(data)
            self.frame(conn, kind, node, op, (counter, tie), value, now)
            data = data[SIZE:]
        self.bytes[conn] = data

    def lost(self, conn, now):
        self.bytes.pop(conn, None)
        self.standing.discard(conn)
        heard = self.heard_at.pop(conn, now.mono)
        for node, way in list(self.ways.items()):
            if way == conn:
                del self.ways[node]
                self.redial[node] = MonoNs(now.mono + 30 * MS)
                if now.mono - heard > 1000 * MS:
                    self.told("doubt", self.number, "gone without a word")

    def send(self, conn, kind, op=0, stamp=(0, 0), value=0):
        self.effects.append(Send(conn, [FRAME.pack(kind, self.number, 0, op, *stamp, value)]))

    def tick(self, now):
        for node, at in list(self.redial.items()):
            if now.mono >= at:
                del self.redial[node]
                self.last -= 1
                self.ways[node] = ConnId(self.last)
                self.effects.append(Dial(self.ways[node], f"node-{node}", PORT))
        if now.mono >= self.next:
            self.next = MonoNs(now.mono + TICK_NS)
            if self.is_open:
                self.work(now)

    def drain(self):
        effects, self.effects = self.effects, []
        return effects

    def deadline(self):
        return self.next

    def check(self):
        pass

    def listen(self):
        self.is_open = True
        self.effects.append(Listen("", PORT, Token(2)))

    def named(self):
        pass

    def synced(self, token, now):
        pass


class Naive(Member):
    """A register that assumes that nothing fails."""

    def load(self, data):
        records = [RECORD.unpack_from(data, at) for at in range(0, len(data) - RECORD.size + 1, RECORD.size)]
        self.count = len(records)
        self.stamp, self.value = max(((r[:2], r[2]) for r in records), default=((0, 0), 0))
        self.heard_of = {}
        self.listen()

    def primary(self, now):
        heard = [n for n, at in self.heard_of.items() if now.mono - at < SILENT_NS]
        return min([self.number, *heard])

    def frame(self, conn, kind, node, op, stamp, value, now):
        if kind == b"H":
            self.heard_of[node] = now.mono
            if self.primary(now) == node and stamp != self.stamp:
                self.keep(stamp, value)
        elif self.primary(now) != self.number and not node:
            self.send(conn, b"N", op, (self.primary(now), 0))
        elif kind == b"R":
            self.send(conn, b"r", op, value=self.value)
        elif kind == b"W":
            self.keep((self.stamp[0] + 1, self.number), value)
            self.send(conn, b"w", op)
            self.told("leads", self.number, "")

    def keep(self, stamp, value):
        self.stamp, self.value = stamp, value
        self.effects.append(Write(LOG, RECORD.size * self.count, [RECORD.pack(*stamp, value, 0, 0)]))
        self.count += 1

    def work(self, now):
        if self.next % (20 * MS) < TICK_NS:
            for conn in self.ways.values():
                self.send(conn, b"H", 0, self.stamp, self.value)


class QuorumRegister(Member):
    """A register that reads and writes majorities, and syncs before it acknowledges."""

    def load(self, data):
        self.stamp, self.value = (0, 0), 0
        for at in range(0, len(data) - RECORD.size + 1, RECORD.size):
            *stamp, value, crc, _ = RECORD.unpack_from(data, at)
            if crc == crc32(data[at : at + 24]) and tuple(stamp) > self.stamp:
                self.stamp, self.value = tuple(stamp), value
        self.count = -(-len(data) // RECORD.size)
        self.storing, self.ops, self.op = {}, {}, 0
        self.is_named = self.is_synced = False
        self.put(self.stamp, self.value, None)
        self.effects.append(SyncDir(File(""), Token(3)))

    def put(self, stamp, value, after):
        head = RECORD.pack(*stamp, value, 0, 0)[:24]
        record = head + crc32(head).to_bytes(4, "big") + bytes(4)
        self.token += 1
        self.storing[self.token] = (stamp, value, after)
        self.effects += [Write(LOG, RECORD.size * self.count, [record]), Sync(LOG, Token(self.token))]
        self.count += 1

    def named(self):
        # The name is there once the first write was performed, and that was before its sync.
        self.is_named = True
        self.open_if()

    def open_if(self):
        if self.is_named and self.is_synced and not self.is_open:
            self.listen()

    def synced(self, token, now):
        stamp, value, after = self.storing.pop(token)
        if stamp > self.stamp:
            self.stamp, self.value = stamp, value
        if after is None:
            if not self.is_synced:
                self.is_synced = True
                self.is_named = False
                self.effects.append(SyncDir(File(""), Token(3)))
            return
        conn, op = after
        if conn is None:
            self.stored(op, self.number, now)
        else:
            self.send(conn, b"K", op)

    def frame(self, conn, kind, node, op, stamp, value, now):
        match kind:
            case b"R" | b"W":
                self.op += 1
                self.told("leads", self.number, "")
                one = [READING, conn, op, value if kind == b"W" else None, now.mono, {}, None, 0]
                self.ops[self.op] = one
                for other in self.others:
                    self.ask(other, b"Q", self.op)
                self.answered(self.op, self.number, self.stamp, self.value, now)
            case b"Q":
                self.send(conn, b"A", op, self.stamp, self.value)
            case b"A":
                self.answered(op, node, stamp, value, now)
            case b"S":
                self.put(stamp, value, (conn, op))
            case b"K":
                self.stored(op, node, now)

    def ask(self, node, kind, op, stamp=(0, 0), value=0):
        conn = self.ways.get(node)
        if conn is not None:
            self.send(conn, kind, op, stamp, value)

    def answered(self, op, node, stamp, value, now):
        one = self.ops.get(op)
        if one is None or one[0] != READING:
            return
        one[5][node] = (stamp, value)
        if len(one[5]) * 2 <= len(self.others) + 1:
            return
        stamp, found = max(one[5].values())
        if one[3] is not None:
            self.nonce += 1
            stamp, found = (stamp[0] + 1, self.number << 40 | self.nonce << 20 | op), one[3]
        one[0], one[5], one[6], one[7], one[4] = WRITING, {}, stamp, found, now.mono
        for other in self.others:
            self.ask(other, b"S", op, stamp, found)
        self.put(stamp, found, (None, op))

    def stored(self, op, node, now):
        one = self.ops.get(op)
        if one is None or one[0] != WRITING:
            return
        one[5][node] = True
        if len(one[5]) * 2 > len(self.others) + 1:
            del self.ops[op]
            self.send(one[1], b"r" if one[3] is None else b"w", one[2], value=one[7])

    def work(self, now):
        for op, one in list(self.ops.items()):
            if now.mono - one[4] > RETRY_NS:
                one[4] = now.mono
                for other in self.others:
                    if other not in one[5]:
                        self.ask(other, b"Q" if one[0] == READING else b"S", op, one[6] or (0, 0), one[7])
        if self.next % (50 * MS) >= TICK_NS:
            return
        for conn in self.ways.values():
            if conn in self.standing:
                self.send(conn, b"H")
            if self.heard_at.get(conn, now.mono) < now.mono - GONE_NS:
                self.effects.append(Close(conn, "it says nothing"))
                self.heard_at[conn] = now.mono
        for conn in list(self.heard_at):
            if conn > 0:
                self.send(conn, b"h")


class RegisterClient:
    """A client that sends one operation at a time to a node of its choice."""

    def __init__(self, name, number, world, lines, timeout_ms=800):
        self.name = self.entity = name
        self.world, self.lines = world, lines
        self.chance = RandomStream(world.seed, name)
        self.processes = iter(range(number, 1 << 30, 100))
        self.process = next(self.processes)
        self.timeout_ns = timeout_ms * MS
        self.wire = None
        self.node, self.op, self.value, self.misses = 1, 0, number * 1_000_000, 0
        self.asked = None
        self.got = b""
        self.sleeps_until = 0
        self.is_done = False
        self.is_over = lambda: False
        self.answers = 0

    @property
    def wires(self):
        return [] if self.wire is None else [self.wire]

    def start(self):
        self.ask(None)

    def ask(self, _):
        if self.is_over():
            self.is_done = True
            self.hang_up()
        if self.is_done:
            return
        if self.sleeps_until > self.world.time_ns:
            self.world.at(self.sleeps_until, self.ask, None)
            return
        if self.wire is None:
            self.wire = self.world.dial(self, (f"node-{self.node}", PORT))
            if self.wire is None:
                self.turn_to(self.node % len(self.world.hosts) + 1)
                self.world.at(self.world.time_ns + 20 * MS, self.ask, None)
                return
            self.got = b""
        self.op += 1
        is_write = self.chance.happens(0.5)
        self.value += is_write
        self.asked = ("write", self.value) if is_write else ("read", None)
        self.note("invoke", self.asked[1])
        insists = 1 if self.misses > 3 else 0
        kind = b"W" if is_write else b"R"
        self.wire.send(FRAME.pack(kind, insists, 0, self.op, 0, 0, self.value if is_write else 0))
        self.world.at(self.world.time_ns + self.timeout_ns, self.look, self.op)

    def note(self, kind, value):
        self.lines.append({"process": self.process, "type": kind, "f": self.asked[0], "value": value})

    def turn_to(self, node):
        self.misses += 1
        self.node = node

    def look(self, op):
        if op == self.op and self.asked is not None and not self.is_done:
            self.give_up()

    def give_up(self):
        self.note("info", self.asked[1])
        self.asked = None
        self.process = next(self.processes)
        wire, self.wire = self.wire, None
        if wire is not None:
            wire.hang_up()
        self.turn_to(self.node % len(self.world.hosts) + 1)
        self.world.at(self.world.time_ns + 20 * MS, self.ask, None)

    def received(self, wire, data):
        if wire is not self.wire:
            return
        self.got += data
        while len(self.got) >= SIZE:
            kind, _, _, op, counter, _, value = FRAME.unpack_from(self.got)
            self.got = self.got[SIZE:]
            if op != self.op or self.asked is None or kind == b"h":
                continue
            if kind == b"N":
                self.note("fail", self.asked[1])
                wire.hang_up()
                self.wire = None
                self.node = counter
            else:
                self.misses = 0
                self.answers += 1
                self.note("ok", self.asked[1] if kind == b"w" else value or None)
                if self.chance.happens(0.2):
                    wire.hang_up()
                    self.wire = None
                    self.node = 1 + self.chance.below(len(self.world.hosts))
            self.asked = None
            self.world.at(self.world.time_ns + int((10 + 50 * self.chance.draw()) * MS), self.ask, None)
            return

    def lost(self, wire):
        if wire is self.wire:
            self.wire = None
            if self.asked is not None:
                self.give_up()
            else:
                self.turn_to(self.node % len(self.world.hosts) + 1)

    def kill(self):
        self.is_done = True
        if self.wire is not None:
            self.wire.vanish()

    def sleep(self, duration_ns):
        self.sleeps_until = self.world.time_ns + duration_ns

    def hang_up(self):
        wire, self.wire = self.wire, None
        if wire is not None:
            wire.hang_up()
            if self.asked is not None:
                self.give_up()


class RegisterOutcome:
    """The result of a run: the world, the history's anomalies, and the nodes' broken assumptions."""

    def __init__(self, world, lines, doubts, late, only):
        self.world, self.lines, self.doubts, self.late, self.only = world, lines, doubts, late, only
        events = [{"history": 1}, *lines]
        self.found = judge(read(json.dumps(line) for line in events), "register", budget=200_000)

    @property
    def is_broken(self):
        return any(not finding.allowed for finding in self.found.found)


def run_register(seed, machine, kinds, *, hosts=3, time_ms=3000, is_beyond=False, only=None):
    """Run a register with some fault kinds, and then without faults."""
    doubts, lines, holder = [], [], []

    def told(what, number, words):
        if what == "doubt":
            doubts.append(words)
        elif holder:
            faults = holder[0].host_faults[number - 1]
            faults.leads("quorum")
            faults.leads("partition")

    def boot_of(number):
        return lambda entropy, now: machine(number, hosts, entropy, now, told)

    boots = [boot_of(number) for number in range(1, hosts + 1)]
    world = World(seed, boots, levels=dict.fromkeys(kinds, HEAVY), latencies=EVEN, only=only)
    nemesis = Nemesis(world, RandomStream(seed, "nemesis"), is_beyond=is_beyond)
    holder.append(nemesis)
    world.pass_time(300)
    world.book.quiet = False
    for number in range(3):
        client = RegisterClient(f"client-{number}", number, world, lines)
        nemesis.clients[client.name] = client
        world.join(client)
    nemesis.begin()
    world.pass_time(time_ms)
    nemesis.heal()
    world.pass_time(1500)
    before = [client.answers for client in nemesis.clients.values()]
    world.pass_time(1000)
    late = [client.answers - n for client, n in zip(nemesis.clients.values(), before, strict=True)]
    return RegisterOutcome(world, lines, doubts, late, [struck.key for struck in world.book.struck])
