"""Whole nodes in memory that form a metadata quorum, and the network between them."""

from rafka.core.api import APIS
from rafka.core.api.create_topics_request import CreateTopicsRequest
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.config.settings import Settings
from rafka.core.effects import Ask, Listen, Mute, Note, Reply, Stop
from rafka.core.events import Answered, Connected, Failed, Listening, Requested, Unanswered
from rafka.core.message import decode, encode
from rafka.core.node.node import Node, NodeIdentity
from rafka.core.node.quorum.config import QuorumConfig
from rafka.core.plain_produce import Acknowledge, PlainHead, PlainProduce
from rafka.core.raft.voters import ReplicaKey, Voter, VoterEndpoint, VoterSet
from rafka.core.record.builder import Record, build_batch
from rafka.core.types import NO_ANSWER, ZERO_UUID, ConnId, FileSlice, MonoNs, Now, Uuid, WallMs
from rafka.net.compression import Compression
from rafka.sim.clients import requests
from rafka.sim.world.disk import SimDisk
from tests.core.metadata.world import Chance
from tests.core.node.world import KEYS, MS

CLIENTS, CONTROLLERS = 9092, 9093


def key(node_id):
    return ReplicaKey(node_id, Uuid(bytes([node_id]) * 16))


def voter(node_id):
    return Voter(key(node_id), (VoterEndpoint("CONTROLLER", f"host{node_id}", 9093),))


class Host:
    """A node, its disk, and the world's wires."""

    ahead_ms = 0
    """By how much its wall clock is ahead of the others'."""

    def __init__(self, cluster, node_id):
        self.cluster = cluster
        self.id = node_id
        self.disk = SimDisk()
        self.boot()

    def boot(self):
        here = f"host{self.id}"
        settings = Settings.from_pairs(
            {
                "node.id": str(self.id),
                "process.roles": "broker,controller",
                "listeners": f"PLAINTEXT://{here}:{CLIENTS},CONTROLLER://{here}:{CONTROLLERS}",
                "controller.listener.names": "CONTROLLER",
            }
        )
        identity = NodeIdentity(self.id, "cluster", Uuid(key(self.id).directory_id), "/data")
        constitution = QuorumConfig("cluster", key(self.id), self.cluster.voters, voter(self.id).endpoints)
        self.begin(settings, identity, constitution)

    def begin(self, settings, identity, constitution):
        chance = Chance()
        self.cluster.lives += 1
        # The seed staggers the candidates and distinguishes a node's incarnations.
        chance.drawn = 100_000_000 * self.id + 1_000 * self.cluster.lives
        self.node = Node(settings, identity, chance, Compression(), constitution)
        self.origins = {}
        self.answers = {}
        self.notes = []
        self.stopped = None
        self.conns = 0
        self.run()

    @property
    def now(self):
        now = self.cluster.now
        return Now(now.mono, WallMs(now.wall + self.ahead_ms))

    def listener_at(self, port):
        return next(listener.name for listener in self.node.settings.listeners if listener.port == port)

    def connect(self, port):
        self.conns += 1
        conn = ConnId(self.conns)
        self.node.handle(Connected(conn, "127.0.0.1:5", "127.0.0.1", port, self.listener_at(port)), self.now)
        return conn

    def ask(self, body, origin=None, port=CLIENTS):
        """Ask as a client, or as another host, does."""
        api = KEYS[type(body).__name__.removesuffix("Request")]
        version = APIS[api].last_stable_version
        again = decode(type(body), version, encode(body, version))
        conn = self.connect(port)
        self.origins[conn] = origin
        self.node.handle(Requested(conn, 1, api, version, "test", again), self.now)
        self.run()
        return conn

    def produce(self, port=CLIENTS):
        """Produce a record to "t" in the shape that most clients use, which servers hand over undecoded."""
        one = PlainProduce()
        one.conn, one.correlation = self.connect(port), 1
        one.head = PlainHead(9, "test", -1, 1000, "t", ZERO_UUID)
        one.batches = [(0, memoryview(build_batch([Record(None, b"early")], timestamp=1)))]
        self.node.handle(one, self.now)
        self.run()
        return one.conn

    def run(self):
        for _ in range(1000):
            self.node.tick(self.now)
            effects = self.node.drain()
            for effect in effects:
                self.perform(effect)
            if not effects and self.node.deadline() != 0:
                return
        raise AssertionError("the node does not come to rest")

    def perform(self, effect):
        match effect:
            case Ask():
                self.cluster.wire.append((self, self.node, effect))
            case Reply():
                origin = self.origins.get(effect.conn)
                if origin is None:
                    self.answers[effect.conn] = effect.body
                else:
                    is_cut = self.cluster.is_cut(self, origin[0])
                    self.cluster.back.append((*origin, None if is_cut else self.sent(effect.body)))
            case Acknowledge():
                self.answers |= {one.conn: one for one in effect.produces}
            case Listen():
                self.node.handle(Listening(effect.token, effect.host, effect.port), self.now)
            case Note():
                self.notes.append((effect.name, effect.fields))
            case Mute():
                pass  # each request has a connection of its own
            case Stop():
                self.stopped = effect.code
            case _:
                event = self.disk.perform(effect)
                if event.token != NO_ANSWER or isinstance(event, Failed):
                    self.node.handle(event, self.now)

    def sent(self, body):
        """What is in an answer once it has gone over a wire: bytes, where it names parts of files."""
        if isinstance(body, FetchResponse):
            for one in (
                one for topic in body.responses for one in topic.partitions if type(one.records) is list
            ):
                one.records = memoryview(bytearray(b"".join(map(self.read, one.records))))
        return body

    def read(self, part):
        if not isinstance(part, FileSlice):
            return bytes(part)
        return bytes(self.disk.files[part.file].data[part.position : part.position + part.length])


class QuorumNodes:
    def __init__(self, *ids):
        self.voters = VoterSet(voter(one) for one in ids)
        self.ns = 0
        self.lives = 0
        self.wire = []
        self.back = []
        self.silent = []
        """What will never be answered, with the time when its asker gives up."""
        self.down = set()
        self.apart = set()
        """Hosts that only clients reach."""
        self.hosts = {}
        for one in ids:
            self.hosts[one] = Host(self, one)

    @property
    def now(self):
        return Now(MonoNs(self.ns), WallMs(1_700_000_000_000 + self.ns // MS))

    def up(self):
        return [host for host in self.hosts.values() if host.id not in self.down]

    def is_cut(self, one, other):
        return one is not other and bool(self.apart & {one.id, other.id})

    def find(self, name):
        return int(name.removeprefix("host"))

    def carry(self):
        while self.wire or self.back:
            wire, self.wire = self.wire, []
            for host, node, effect in wire:
                to = self.find(effect.host)
                if to in self.hosts and self.is_cut(host, self.hosts[to]):
                    self.silent.append((self.ns + effect.timeout_ms * MS, host, node, effect.token))
                elif to in self.down or to not in self.hosts:
                    self.tell(host, node, Unanswered(effect.token, "nobody there"))
                else:
                    self.hosts[to].ask(effect.request, (host, node, effect.token), effect.port)
            back, self.back = self.back, []
            for host, node, token, body in back:
                self.tell(host, node, Answered(token, 0, body) if body else Unanswered(token, "cut off"))

    def tell(self, host, node, event):
        if host.node is node and host.id not in self.down and event.token in node.out.askers:
            node.handle(event, host.now)
            host.run()

    def wait(self, ms):
        end = self.ns + ms * MS
        while True:
            for host in self.up():
                host.run()
            self.carry()
            late = [one for one in self.silent if one[0] <= self.ns]
            self.silent = [one for one in self.silent if one[0] > self.ns]
            for _, host, node, token in late:
                self.tell(host, node, Unanswered(token, "no answer"))
            times = [at for host in self.up() if (at := host.node.deadline()) is not None]
            due = min([*times, *(at for at, *_ in self.silent)], default=end)
            if due > end:
                break
            self.ns = max(self.ns + 1, due)
        self.ns = end

    def active(self):
        return next((host for host in self.up() if host.node.quorum.is_active), None)


def creates(name):
    topic = requests.new_topic(name, replicas=1)
    return CreateTopicsRequest(topics=[topic], timeout_ms=10_000)
