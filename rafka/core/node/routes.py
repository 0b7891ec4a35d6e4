"""The table of a node's routes: the handler of each family of requests, and the checks before the handlers.

`core/api_rules.py` says which family an API belongs to, and `router.py` follows the table.
"""

from typing import TYPE_CHECKING, Protocol

from rafka.core.api_rules import RULES, Family
from rafka.core.config.settings import Settings
from rafka.core.node.config.local_resources import CONFIG_APIS, LocalResources
from rafka.core.node.coordinators.runtime import CoordinatorRuntime
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.partition_events import PartitionEvents
from rafka.core.node.purgatory import Purgatory
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.node.receipts.routes import RECEIPT_APIS, ReceiptRoutes
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.node.requests.fetch import FetchHandler
from rafka.core.node.requests.partition_queries import PartitionQueries
from rafka.core.node.requests.produce import ProduceHandler
from rafka.core.node.requests.quorum import QuorumHandler
from rafka.core.node.requests.telemetry import TelemetryHandler
from rafka.core.node.routing.router import CheckChain, RequestHandler, Router
from rafka.core.node.share.routes import ShareRoutes
from rafka.core.node.transactions.routes import TransactionRoutes

if TYPE_CHECKING:
    from rafka.core.coordinator.group.shard import GroupShard
    from rafka.core.node.cluster.membership import ClusterMembership


class RoutedParts(Protocol):
    """The parts of a node that serve requests."""

    settings: Settings
    router: Router
    purgatory: Purgatory
    produces: ProduceHandler
    fetches: FetchHandler
    queries: PartitionQueries
    events: PartitionEvents
    coordinators: Coordinators
    groups: "CoordinatorRuntime[GroupShard]"
    telemetry: TelemetryHandler
    control: ControllerRuntime
    quorum: RaftManager
    receipts: ReceiptRoutes
    member: "ClusterMembership | None"


def add_routes(node: RoutedParts, local: LocalResources) -> None:
    """Give the node's router its table."""
    quorum = QuorumHandler(node.quorum, node.member)
    transactions = TransactionRoutes(node.coordinators, node.produces, node.settings)
    shares = ShareRoutes(node.coordinators, node.settings, node.purgatory, node.events, node.fetches.access)
    handlers: dict[Family, RequestHandler] = {
        Family.PRODUCE: node.produces.handle,
        Family.FETCH: node.fetches.handle,
        Family.PARTITION: node.queries.handle,
        Family.GROUP: node.groups.handle,
        Family.ALL_GROUPS: node.groups.broadcast,
        Family.TRANSACTION: transactions.handle,
        Family.TRANSACTION_MARKERS: transactions.write_markers,
        Family.TRANSACTION_OFFSETS: transactions.commit_offsets,
        Family.ALL_TRANSACTIONS: transactions.broadcast,
        Family.TELEMETRY: node.telemetry.handle,
        Family.SHARE_FETCH: shares.handle_fetch,
        Family.SHARE_STATE: shares.handle_state,
        Family.CONTROLLER: node.control.handle,
        Family.QUORUM_ADMIN: quorum.handle_admin,
    }
    rules = list(RULES.values())
    chain: CheckChain = [
        (quorum.take_metadata_fetch, lambda rule: rule.family is Family.FETCH),
        (node.router.note_software, lambda rule: rule.api.name == "ApiVersions"),
        (transactions.take_init, lambda rule: rule.api.name == "InitProducerId"),
        (node.receipts.take, lambda rule: rule.api.name in RECEIPT_APIS),
    ]
    if node.member is not None:
        from rafka.core.node.cluster.request_checks import ClusterChecks

        cluster, roles = ClusterChecks(node.member, node.router), node.settings.membership.roles
        handlers |= {Family.RAFT: quorum.handle_replica, Family.ENVELOPE: cluster.handle_envelope}
        rules = [rule for rule in rules if any(role in rule.api.listeners for role in roles)]
        chain = [*cluster.chain(), *chain]
    chain = [(local.take, lambda rule: rule.api.name in CONFIG_APIS), *chain]
    node.router.add(rules, handlers, chain)
