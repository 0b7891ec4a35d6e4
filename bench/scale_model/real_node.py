"""A real node inside the model."""

from collections.abc import Callable
from functools import partial
from random import Random

from bench.scale_model.network import Call, Network
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.config.settings import Settings
from rafka.core.effects import Ask, Effect, Limit, Listen, Note, Reply, Stop
from rafka.core.events import (
    Answered,
    Connected,
    Disconnected,
    Event,
    Failed,
    Listening,
    Requested,
    Unanswered,
)
from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.node.node import Node, NodeIdentity
from rafka.core.node.quorum.bootstrap import formatted, quorum_config_of
from rafka.core.node.quorum.config import DIRECTORY
from rafka.core.raft.voters import NO_VOTERS, ReplicaKey, Voter, VoterEndpoint, VoterSet
from rafka.core.types import NO_ANSWER, ConnId, Token, Uuid
from rafka.net.compression import Compression
from rafka.sim.world.disk import SimDisk

CLUSTER_ID = "scale-model"
PORT = 9093
DISK_NS = 500_000
"""The time of each disk operation."""


def directory_of(node_id: int) -> Uuid:
    """Return the id of a node's data directory."""
    return Uuid(b"directory of" + node_id.to_bytes(4))


def voters_of(node_ids: list[int]) -> VoterSet:
    """Return the quorum of these controllers. A host's name is its node id."""
    return VoterSet(
        Voter(ReplicaKey(node_id, directory_of(node_id)), (VoterEndpoint("CONTROLLER", str(node_id), PORT),))
        for node_id in node_ids
    )


class _SeededEntropy:
    """The random numbers of one node."""

    def __init__(self, seed: int) -> None:
        self._random = Random(seed)

    def below(self, bound: int) -> int:
        return self._random.randrange(bound)

    def bytes(self, count: int) -> bytes:
        return self._random.randbytes(count)


class RealNode:
    """A `Node` on a core of its own and a disk in memory: a controller if it is among the voters, or else a broker.

    The CPU time of each turn is added to the simulated clock before the turn's effects happen. A slow turn therefore
    delays heartbeats and fetches as it would in production. Decoding requests and encoding responses count as part of
    the turn; sockets and files do not.
    """

    def __init__(
        self,
        network: Network,
        node_id: int,
        voters: VoterSet,
        overrides: dict[str, str],
        cpu_ns: Callable[[], int],
    ) -> None:
        self.network, self.node_id, self._cpu_ns = network, node_id, cpu_ns
        is_controller = node_id in voters.voters
        self._listener = "CONTROLLER" if is_controller else "PLAINTEXT"
        settings = Settings.from_pairs(
            {
                "node.id": str(node_id),
                "process.roles": "controller" if is_controller else "broker",
                "listeners": f"{self._listener}://{node_id}:{PORT}",
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.bootstrap.servers": ",".join(f"{voter}:{PORT}" for voter in voters.voters),
                **overrides,
            }
        )
        directory = directory_of(node_id)
        identity = NodeIdentity(node_id, CLUSTER_ID, directory, "/data")
        quorum = quorum_config_of(settings, CLUSTER_ID, node_id, directory)
        self.node = Node(settings, identity, _SeededEntropy(node_id), Compression(), quorum)
        self.disk = SimDisk.of(
            {DIRECTORY: None, **formatted(voters if is_controller else NO_VOTERS, network.now.wall)}
        )
        self.is_up = True
        self.used_ns = 0
        """The CPU time of all turns so far."""
        self.longest_turn_ns = 0
        self.notes: list[Note] = []
        self.on_commit: Callable[[Image], None] = lambda _image: None
        """Called after each turn in which this node, as the active controller, has changed its image."""
        self._inbox: list[Event | Call] = []
        self._conns: set[ConnId] = set()
        self._calls: dict[int, Call] = {}
        """The requests that the node has not answered, by correlation."""
        self._correlation = 0
        self._is_busy = False
        self._wake_at: int | None = None
        self._wake(0)

    def receive(self, call: Call) -> None:
        """Queue a request for the next turn."""
        if call.conn not in self._conns:
            self._conns.add(call.conn)
            self._deliver(Connected(call.conn, "127.0.0.1:1", "127.0.0.1", PORT, self._listener))
        self._deliver(call)

    def disconnected(self, conn: ConnId) -> None:
        """Queue the end of a connection for the next turn."""
        if conn in self._conns:
            self._conns.remove(conn)
            self._deliver(Disconnected(conn, "closed by the peer"))

    def _deliver(self, event: Event | Call) -> None:
        self._inbox.append(event)
        self._wake(self.network.time_ns)

    def _wake(self, time_ns: int) -> None:
        if not self._is_busy and (self._wake_at is None or time_ns < self._wake_at):
            self._wake_at = time_ns
            self.network.after(time_ns - self.network.time_ns, partial(self._turn, time_ns))

    def _turn(self, planned_ns: int) -> None:
        if planned_ns != self._wake_at or not self.is_up:
            return
        self._wake_at, self._is_busy = None, True
        events, self._inbox = self._inbox, []
        node, now = self.node, self.network.now
        offset, start_ns = node.image.offset, self._cpu_ns()
        for event in events:
            node.handle(self._requested(event) if isinstance(event, Call) else event, now)
        node.tick(now)
        effects = [(effect, self._response_size(effect)) for effect in node.drain()]
        deadline = node.deadline()
        turn_ns = self._cpu_ns() - start_ns
        if node.image.offset != offset and node.quorum.is_active:
            self.on_commit(node.image)
        self.used_ns += turn_ns
        self.longest_turn_ns = max(self.longest_turn_ns, turn_ns)
        self.network.after(max(turn_ns, 1000), partial(self._end_turn, effects, deadline))

    def _requested(self, call: Call) -> Requested:
        self._correlation += 1
        self._calls[self._correlation] = call
        return Requested(call.conn, self._correlation, call.api_key, call.version, "model", call.request())

    def _response_size(self, effect: Effect) -> int:
        return self._calls[effect.correlation].encoded_size(effect.body) if isinstance(effect, Reply) else 0

    def _end_turn(self, effects: list[tuple[Effect, int]], deadline: int | None) -> None:
        if not self.is_up:
            return
        for effect, size_bytes in effects:
            self._perform(effect, size_bytes)
        self._is_busy = False
        if self._inbox:
            self._wake(self.network.time_ns)
        elif deadline is not None:
            self._wake(max(deadline, self.network.time_ns))

    def _perform(self, effect: Effect, size_bytes: int) -> None:
        match effect:
            case Reply():
                self.network.respond(
                    self.node_id, self._calls.pop(effect.correlation), effect.body, size_bytes
                )
            case Ask():
                on_response = partial(self._answered, effect.token)
                self.network.call(
                    self.node_id,
                    int(effect.host),
                    effect.lane,
                    effect.request,
                    effect.timeout_ms,
                    on_response,
                )
            case Listen():
                self._deliver(Listening(effect.token, effect.host, effect.port))
            case Note():
                self.notes.append(effect)
            case Stop():
                raise RuntimeError(f"node {self.node_id} has stopped: {self.notes[-3:]}")
            case Limit():
                pass
            case _:
                result = self.disk.perform(effect)
                if result.token != NO_ANSWER or isinstance(result, Failed):
                    self.network.after(DISK_NS, partial(self._deliver, result))

    def _answered(self, token: Token, response: Message | None) -> None:
        if response is None:
            self._deliver(Unanswered(token, "connection refused, or no response"))
            return
        if isinstance(response, FetchResponse) and response.responses:
            # The sender's list of batches arrives as one buffer.
            partition = response.responses[0].partitions[0]
            if isinstance(partition.records, list):
                partition.records = b"".join(partition.records)
        self._deliver(Answered(token, 0, response))
