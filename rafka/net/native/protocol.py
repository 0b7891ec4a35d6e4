"""Creates the sessions of a listener for Rafka's native protocol (see `commands/command.py`)."""

from rafka.core.config.native import WEBSOCKET_LISTENERS, WEBSOCKET_ORIGINS, native_listeners
from rafka.core.config.setting import entries
from rafka.core.node.context import NodeContext
from rafka.core.node.services import services_of
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, MonoNs
from rafka.net.client_warnings import ClientWarnings
from rafka.net.kafka.session import KafkaProtocol
from rafka.net.login import ConnectionLogin
from rafka.net.native.command_reader import CommandReader
from rafka.net.native.commands.command import CommandContext, NativeCommand
from rafka.net.native.connection import CommandOutcomes, NativeConnection
from rafka.net.native.feed import Feed
from rafka.net.native.login_gate import LoginGate
from rafka.net.native.session import NativeSession
from rafka.net.native.shared_batches import SharedBatches
from rafka.net.native.topic_journal import TopicJournal
from rafka.net.native.transport import NativeTransport
from rafka.net.native.websocket import WebSocket


@mutable(repr=False)
class NativeProtocol:
    """The `WireProtocol` of one native listener, and the state that its sessions share."""

    listener: str
    node: NodeContext
    kafka: KafkaProtocol
    """The node's Kafka protocol, which says whether produces may be plain."""
    journal: TopicJournal
    members: dict[tuple[str, str], NativeCommand]
    shared: SharedBatches
    origins: tuple[str, ...] | None
    """The web origins that may connect; None unless the listener is for WebSockets."""
    warnings: ClientWarnings = field(factory=ClientWarnings)
    outcomes: CommandOutcomes = field(factory=CommandOutcomes)

    def open(self, conn: ConnId, frame_bytes_max: int) -> NativeSession:
        """Return the session for a new connection."""
        connection = NativeConnection(conn, self.node, self.kafka.has_plain, self.outcomes)
        self.node.produces.backlog.validator.sampler.exempt(conn)
        reader = CommandReader(frame_bytes_max)
        transport = NativeTransport(reader, None if self.origins is None else WebSocket(self.origins))
        context = CommandContext(
            connection, transport, Feed(connection), self.journal, self.members, self._gate(connection)
        )
        return NativeSession(context, reader, self.shared)

    def tick(self, now: MonoNs) -> None:
        """Do nothing: the sessions use the node's alarms."""

    def _gate(self, connection: NativeConnection) -> LoginGate | None:
        authentication = services_of(self.node)["authentication"]
        if authentication is None or self.listener not in authentication.listeners:
            return None
        listener = authentication.listeners[self.listener]
        gate = LoginGate(
            connection, ConnectionLogin(connection.conn, listener, authentication, self.warnings)
        )
        gate.start()
        return gate


def native_protocols(node: NodeContext, kafka: KafkaProtocol) -> dict[str, NativeProtocol]:
    """Return the protocol of each native listener of a new node."""
    settings, journal = node.settings.given, TopicJournal(node.image)
    node.add("topic_journal", journal)
    members: dict[tuple[str, str], NativeCommand] = {}
    shared = SharedBatches(node)
    origins = tuple(entries(settings.get(WEBSOCKET_ORIGINS, "").lower()))
    return {
        name: NativeProtocol(
            name, node, kafka, journal, members, shared, origins if kind == WEBSOCKET_LISTENERS else None
        )
        for name, kind in native_listeners(settings).items()
    }
