"""How busy brokers are, and who uses their thread and their memory, from DescribeLoad."""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from rafka.client.capabilities import is_rafka, kafka_lacks
from rafka.client.errors import ClientError, check
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.reports.probes.prober import BrokerProber
from rafka.client.script import Steps
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.describe_load_request import DescribeLoadRequest
from rafka.core.api.describe_load_response import DescribedLoadSource, DescribeLoadResponse
from rafka.core.metadata.features import versions_request
from rafka.core.shape import value

SOURCE_KINDS: Final = ("client", "user", "topic", "api", "class", "task")
WITH_CONNECTIONS: Final = ("client", "user")
WITH_MEMORY: Final = ("client", "user", "class", "task")
SATURATED_PERCENT: Final = 85
"""An event loop that never waits stays below 100, because it also spends time on polling."""
_NAMED_SOURCES: Final = 3


@value
class LoadSource:
    """A client, user, topic, API, class of work or background task, with its part of one broker's load."""

    kind: str
    name: str
    user: str | None
    """Only a client has this and `host`."""
    host: str | None
    connections: int | None
    work_percent: float
    """Its share of the broker's work, or of the tenant's."""
    request_bytes: int | None
    response_bytes: int | None

    def __str__(self) -> str:
        origin = f" ({self.user!r} at {self.host})" if self.kind == "client" else ""
        return f"{self.work_percent:.0f}% for {self.kind} {self.name!r}{origin}"


@value
class BrokerActivity:
    """One broker's load during about a second."""

    broker: int
    busy_percent: int | None
    """The share of the time in which its thread worked. A tenant is not told."""
    sustained_busy_percent: int | None
    """The same over the last ten seconds."""
    request_bytes: int
    response_bytes: int
    sources: list[LoadSource]

    @property
    def is_saturated(self) -> bool:
        """Whether the thread has had no time to spare for a while."""
        return (self.sustained_busy_percent or 0) >= SATURATED_PERCENT

    def of_kind(self, kind: str) -> list[LoadSource]:
        """Return the sources of one kind, largest first."""
        return [source for source in self.sources if source.kind == kind]

    def costliest(self) -> list[LoadSource]:
        """Return the few clients and tasks that cause the most work."""
        sources = [
            source for source in self.of_kind("client") + self.of_kind("task") if source.work_percent >= 1
        ]
        return sorted(sources, key=lambda source: -source.work_percent)[:_NAMED_SOURCES]


@value
class ClusterActivity:
    """The load of several brokers."""

    brokers: list[BrokerActivity]
    unmeasured: dict[int, str]
    """The reason why each other broker is missing, as the end of a sentence."""


def describe_load(topology: Topology, limit: int, brokers: Collection[int] = ()) -> Steps[ClusterActivity]:
    """Measure some brokers, or all, with at most `limit` sources of each kind.

    Raises NotAuthorized, and Unsupported if none of the brokers can report its load.
    """
    running = sorted(broker.node_id for broker in (yield from fetch_metadata([], topology)).brokers)
    if unknown := sorted(set(brokers) - set(running)):
        raise ClientError(
            f"broker {unknown[0]} is not running; the brokers are {', '.join(map(str, running))}"
        )
    wanted = sorted(set(brokers)) or running
    prober = BrokerProber(topology)
    versions = yield from prober.ask(dict.fromkeys(wanted, versions_request()), ApiVersionsResponse)
    capable = _capable(versions)
    if versions and not capable:
        raise kafka_lacks("reports of load")
    responses = yield from _ask(prober, capable, limit)
    for response in responses.values():
        check(response.error_code, "the brokers' load", response.error_message)
    unmeasured = {
        node: "does not answer" if node in prober.silent else "does not report its load"
        for node in wanted
        if node not in responses
    }
    return ClusterActivity([_activity(node, response) for node, response in responses.items()], unmeasured)


def saturated_brokers(
    topology: Topology, versions: Mapping[int, ApiVersionsResponse]
) -> Steps[list[BrokerActivity]]:
    """Return the saturated brokers, as far as the user may know. Only those are measured, which takes a second."""
    prober = BrokerProber(topology)  # its own, so that a missing response does not make the cluster unhealthy
    summaries = yield from _ask(prober, _capable(versions), 0)
    saturated = {
        node: summary for node, summary in summaries.items() if _activity(node, summary).is_saturated
    }
    for node, measured in (yield from _ask(prober, saturated, 10)).items():
        saturated[node].work_ns = measured.work_ns
        saturated[node].sources = measured.sources
    return [_activity(node, response) for node, response in saturated.items()]


def _capable(versions: Mapping[int, ApiVersionsResponse]) -> list[int]:
    return [node for node, response in versions.items() if is_rafka(response)]


def _ask(prober: BrokerProber, nodes: Iterable[int], limit: int) -> Steps[dict[int, DescribeLoadResponse]]:
    return prober.ask(dict.fromkeys(nodes, DescribeLoadRequest(limit=limit)), DescribeLoadResponse)


def _activity(node: int, response: DescribeLoadResponse) -> BrokerActivity:
    is_told = response.busy_percent >= 0
    return BrokerActivity(
        broker=node,
        busy_percent=response.busy_percent if is_told else None,
        sustained_busy_percent=response.sustained_busy_percent if is_told else None,
        request_bytes=response.request_bytes,
        response_bytes=response.response_bytes,
        sources=[_source(source, response.work_ns) for source in response.sources],
    )


def _source(source: DescribedLoadSource, all_work_ns: int) -> LoadSource:
    has_memory = source.kind in WITH_MEMORY
    return LoadSource(
        kind=source.kind,
        name=source.label,
        user=source.user or None,
        host=source.address or None,
        connections=source.connections if source.kind in WITH_CONNECTIONS else None,
        # A tenant's topic can exceed the work of the tenant's clients, because followers fetch it too.
        work_percent=round(100 * source.work_ns / max(all_work_ns, source.work_ns, 1), 1),
        request_bytes=source.request_bytes if has_memory else None,
        response_bytes=source.response_bytes if has_memory else None,
    )
