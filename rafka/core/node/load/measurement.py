"""Turns the running totals of the scheduler's accounts and of the topics into the load during a period."""

from typing import Final

from rafka.core.api import APIS
from rafka.core.client_identity import ClientIdentity
from rafka.core.log.traffic import Traffic
from rafka.core.node.context import NodeContext
from rafka.core.node.load.table import LoadTable, ResourceUse
from rafka.core.note_limit import clipped
from rafka.core.scheduler import Account
from rafka.core.shape import field, mutable, value
from rafka.core.tenant.names import prefix_of, visible_name, visible_principal
from rafka.core.types import ConnId

OPERATOR: Final = ""
"""In the place of a tenant's prefix: the view of the whole broker."""

Measurable = ConnId | str
"""A connection, or the name of a topic."""


@value
class _Reading:
    """The work of an account so far, in nanoseconds."""

    spent_ns: int
    old_reads_ns: int
    by_api: dict[int, int]


_NO_WORK: Final = _Reading(0, 0, {})


def _read(account: Account) -> _Reading:
    old_reads_ns = 0 if account.old_reads is None else account.old_reads.spent_ns
    return _Reading(account.spent_ns, old_reads_ns, account.spent_by_api())


@mutable(repr=False)
class LoadMeasurement:
    """One measurement. Each connection and topic is read at its beginning and its end; a new one begins at zero."""

    node: NodeContext
    _tables: dict[str, LoadTable] = field(factory=dict)
    """By the tenant's prefix, or OPERATOR."""
    _unread: dict[Measurable, None] = field(factory=dict)
    """What existed at the beginning, and has yet to get its first reading."""
    _accounts: dict[Account, _Reading] = field(factory=dict)
    _topics: dict[Traffic, int] = field(factory=dict)
    _ended: dict[Account, None] = field(factory=dict)

    def table_of(self, tenant: str) -> LoadTable:
        """Return what a tenant may see, or everything for OPERATOR."""
        if tenant not in self._tables:
            self._tables[tenant] = LoadTable()
        return self._tables[tenant]

    def begin(self) -> list[Measurable]:
        """Read the tasks, and return what `begin_one` must be called with."""
        self._accounts = {account: _read(account) for account in self.node.out.scheduler.tasks.values()}
        self._unread = dict.fromkeys(self._measurables())
        return list(self._unread)

    def begin_one(self, measurable: Measurable) -> None:
        """Take the first reading of a connection or topic, if it still exists."""
        del self._unread[measurable]
        if isinstance(measurable, str):
            if (traffic := self._traffic_of(measurable)) is not None:
                self._topics[traffic] = traffic.work_ns
        elif (account := self.node.out.scheduler.connections.get(measurable)) is not None:
            self._accounts[account] = _read(account)

    def end(self) -> list[Measurable]:
        """Count the tasks, and return what `end_one` must be called with."""
        for name, account in self.node.out.scheduler.tasks.items():
            self.table_of(OPERATOR).add("task", name, self._count(account, connections=0))
        if batch_bytes := self.node.out.scheduler.batch_bytes:
            use = ResourceUse(0, batch_bytes)
            self.table_of(OPERATOR).add("task", "disk writes", use)
            use.add_to(self.table_of(OPERATOR).total)
        return self._measurables()

    def end_one(self, measurable: Measurable) -> None:
        """Count a connection or topic. A connection that closes earlier is counted then."""
        if isinstance(measurable, str):
            self._end_topic(measurable)
            return
        account = self.node.out.scheduler.connections.get(measurable)
        client = self.node.router.clients.get(measurable)
        if account is None or client is None or account in self._ended or measurable in self._unread:
            return
        self._ended[account] = None
        use = self._count(account, connections=1)
        if use.is_idle:
            return
        self._add_client(self.table_of(OPERATOR), client, client.principal, account, use)
        if client.tenant:
            table = self.table_of(client.tenant)
            use.add_to(table.total)
            self._add_client(table, client, visible_principal(client.principal), account, use)

    def _measurables(self) -> list[Measurable]:
        return [*self.node.out.scheduler.connections, *self.node.image.topics]

    def _traffic_of(self, topic: str) -> Traffic | None:
        partitions = self.node.partitions.by_name(topic)
        return next(iter(partitions.values())).log.traffic if partitions else None

    def _end_topic(self, topic: str) -> None:
        if (traffic := self._traffic_of(topic)) is not None:
            use = ResourceUse(traffic.work_ns - self._topics.get(traffic, 0))
            self.table_of(OPERATOR).add("topic", topic, use)
            if tenant := prefix_of(topic):
                self.table_of(tenant).add("topic", visible_name(topic), use)

    def _count(self, account: Account, connections: int) -> ResourceUse:
        """Add an account to the broker's total and to the classes of work, and return its use with its old reads."""
        table = self.table_of(OPERATOR)
        first = self._accounts.get(account, _NO_WORK)
        work_ns = account.spent_ns - first.spent_ns
        response_bytes = account.response_bytes
        table.add(
            "class", account.work_class.name, ResourceUse(work_ns, account.request_bytes, response_bytes)
        )
        if (old_reads := account.old_reads) is not None:
            of_old_reads = ResourceUse(old_reads.spent_ns - first.old_reads_ns, 0, old_reads.response_bytes)
            table.add("class", old_reads.work_class.name, of_old_reads)
            work_ns += of_old_reads.work_ns
            response_bytes += of_old_reads.response_bytes
        use = ResourceUse(work_ns, account.request_bytes, response_bytes, connections)
        if not use.is_idle:
            use.add_to(table.total)
        return use

    def _add_client(
        self, table: LoadTable, client: ClientIdentity, principal: str, account: Account, use: ResourceUse
    ) -> None:
        table.add("client", clipped(client.client_id or ""), use, clipped(principal), client.host)
        table.add("user", clipped(principal), use)
        first_by_api = self._accounts.get(account, _NO_WORK).by_api
        for api_key, spent_ns in account.spent_by_api().items():
            table.add("api", APIS[api_key].name, ResourceUse(spent_ns - first_by_api.get(api_key, 0)))
