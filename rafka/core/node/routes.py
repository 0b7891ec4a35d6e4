"""The table of a node's routes: the handler of each family of requests, and the checks before the handlers.

`core/api_rules.py` says which family an API belongs to, and `router.py` follows the table.
The rows of `services.py` add the requests of optional parts.
"""

from typing import TYPE_CHECKING, Protocol

from rafka.core.api_rules import EXCLUSIVE, RULES, Family
from rafka.core.config.settings import Settings
from rafka.core.machine import bind
from rafka.core.node.coordinators.runtime import CoordinatorRuntime
from rafka.core.node.datapath.fetch import FetchHandler
from rafka.core.node.datapath.produce import ProduceHandler
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.node.requests.partition_queries import PartitionQueries
from rafka.core.node.requests.quorum import QuorumHandler
from rafka.core.node.routing.router import CheckChain, RequestHandler, Router
from rafka.core.node.services import ServiceBuilder
from rafka.core.node.transactions.routes import TransactionRoutes

if TYPE_CHECKING:
    from rafka.core.coordinator.group.shard import GroupShard
    from rafka.core.node.cluster.membership import ClusterMembership


class RoutedParts(Protocol):
    """The parts of a node that serve requests."""

    settings: Settings
    router: Router
    produces: ProduceHandler
    fetches: FetchHandler
    queries: PartitionQueries
    groups: "CoordinatorRuntime[GroupShard]"
    transactions: TransactionRoutes
    control: ControllerRuntime
    quorum: RaftManager
    services: ServiceBuilder
    member: "ClusterMembership | None"


def add_routes(node: RoutedParts) -> None:
    """Give the node's router its table."""
    quorum = QuorumHandler(node.quorum, None if node.member is None else node.member.liveness.follows)
    transactions = node.transactions
    handlers: dict[Family, RequestHandler] = {
        Family.PRODUCE: node.produces.handle,
        Family.FETCH: node.fetches.handle,
        Family.PARTITION: node.queries.handle,
        Family.GROUP: node.groups.handle,
        Family.ALL_GROUPS: node.groups.broadcast,
        Family.TRANSACTION: transactions.handle,
        Family.TRANSACTION_MARKERS: bind(transactions.write_markers, node.produces),
        Family.TRANSACTION_OFFSETS: bind(transactions.commit_offsets, node.produces),
        Family.ALL_TRANSACTIONS: transactions.broadcast,
        Family.CONTROLLER: node.control.handle,
        Family.QUORUM_ADMIN: quorum.handle_admin,
    }
    node.services.add_handlers(handlers)
    rules = list(RULES.values())
    chain: CheckChain = [
        (quorum.take_metadata_fetch, lambda rule: rule.family is Family.FETCH),
        (node.router.note_software, lambda rule: rule.api.name == "ApiVersions"),
        (transactions.take_init, lambda rule: rule.api.name == "InitProducerId"),
    ]
    first = node.services.chain()
    if node.member is not None:
        from rafka.core.node.cluster.request_checks import ClusterChecks
        from rafka.core.node.cluster.stable_offsets import StableOffsetReads

        cluster, roles = ClusterChecks(node.member, node.router), node.settings.membership.roles
        handlers |= {Family.RAFT: quorum.handle_replica, Family.ENVELOPE: cluster.handle_envelope}
        rules = [rule for rule in rules if any(role in rule.api.listeners for role in roles)]
        first = cluster.chain(first)
        # These checks come last, because a request that they have held goes straight to its handler.
        offset_families = (Family.GROUP, Family.TRANSACTION_OFFSETS)
        stable_reads = StableOffsetReads(node.member, node.router.handle, node.fetches.demand_proof)
        chain = [
            *chain,
            (stable_reads.hold_read, lambda rule: rule.api.name == "OffsetFetch"),
            (stable_reads.hold_write, lambda rule: rule.family in offset_families and rule.has(EXCLUSIVE)),
        ]
    node.router.add(rules, handlers, [*first, *chain])
