"""Procedures: operations that involve both clusters of a mirror, and the scripts that they share.

A script (`client/script.py`) talks to one cluster. A procedure is a generator that yields a `Visit`, to run a
script at the source or the target cluster, or `Patience`, to wait. Its driver runs the script with retries, and
sends the result back. It throws an error into the procedure if a visit fails for good, or if the procedure has
waited too long.
"""

from collections.abc import Callable, Generator, Iterable, Mapping
from enum import Enum
from typing import Any, Concatenate, Final, ParamSpec, TypeAlias, TypeVar, cast

import attrs

from rafka.client.admin_requests import SettingStep, describe_configs_request
from rafka.client.configs import DELETE, SET, alter_configs, config_values
from rafka.client.errors import ClientError, Unanswered, check
from rafka.client.mirror_status import MirrorStatus, describe_mirrors
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import TopicLeaders, Topology, metadata_request
from rafka.client.offsets import LATEST, TopicPartition, ask_leaders
from rafka.client.script import RequestStep, Steps, call
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.topic import READ_ONLY
from rafka.core.errors import ErrorCode, RafkaError

T = TypeVar("T")
P = ParamSpec("P")
POLL_MS: Final = 50
FETCH_BYTES: Final = 8 << 20


class MirrorSide(Enum):
    """One of a mirror's two clusters: the target has the mirror, and copies from the source."""

    TARGET = 0
    SOURCE = 1


@attrs.frozen
class Visit:
    """Run a script at one cluster. It may be run again after a failure."""

    side: MirrorSide
    script: Callable[[Topology], Steps[Any]]


@attrs.frozen
class Patience:
    """Wait before the procedure goes on."""

    why: str
    """What has yet to happen. It is shown to the user, and in the error at a timeout."""
    ms: int = POLL_MS


MirrorProcedure: TypeAlias = Generator[Visit | Patience, Any, T]


def drive(
    procedure: MirrorProcedure[T], visit: Callable[[Visit], object], wait: Callable[[Patience], None]
) -> T:
    """Run a procedure to its end. A RafkaError of `visit` or `wait` is thrown into it, so that it can undo its work."""
    outcome: object = None
    while True:
        try:
            step = procedure.throw(outcome) if isinstance(outcome, RafkaError) else procedure.send(outcome)
        except StopIteration as end:
            return cast("T", end.value)
        try:
            if isinstance(step, Visit):
                outcome = visit(step)
            else:
                outcome = None
                wait(step)
        except RafkaError as error:
            outcome = error


def at(
    side: MirrorSide, script: Callable[Concatenate[Topology, P], Steps[T]], *args: P.args, **named: P.kwargs
) -> MirrorProcedure[T]:
    """Run a script at one cluster, and return its result."""
    return cast("T", (yield Visit(side, lambda topology: script(topology, *args, **named))))


def status_of(
    name: str, side: MirrorSide = MirrorSide.TARGET, revision: int = -1, *, with_point_offsets: bool = False
) -> MirrorProcedure[MirrorStatus]:
    """Describe a mirror, as of a revision or later. Raises ClientError if there is none."""
    while True:
        mirrors = yield from at(side, describe_mirrors, name, with_point_offsets=with_point_offsets)
        if mirrors and mirrors[0].revision >= revision:
            return mirrors[0]
        if revision < 0:
            where = "" if side is MirrorSide.TARGET else " at the other cluster"
            raise ClientError(f"there is no mirror {name}{where}: `rafka mirror list` shows the mirrors")
        yield Patience("the brokers do not have the change yet")


# ---- scripts for either cluster ----------------------------------------------------------------


def cluster_id(topology: Topology) -> Steps[str]:
    """Return the cluster's id."""
    return (yield from fetch_metadata([], topology)).cluster_id or ""


def partitions_of(topology: Topology, topics: Iterable[str]) -> Steps[list[TopicPartition]]:
    """Learn the leaders of topics, and return their partitions. Raises BrokerError if one is missing."""
    metadata = yield from fetch_metadata(list(topics), topology)
    for topic in metadata.topics:
        check(topic.error_code, topic.name or "")
    return [
        TopicPartition(topic.name or "", index)
        for topic in metadata.topics
        for index in range(len(topic.partitions))
    ]


def existing_topics(topology: Topology, topics: Iterable[str]) -> Steps[dict[str, TopicLeaders]]:
    """Return the ids and leaders of those topics that the cluster has."""
    metadata = yield from fetch_metadata(list(topics), topology)
    existing = [
        topic for topic in metadata.topics if topic.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    ]
    for topic in existing:
        check(topic.error_code, topic.name or "")
    return {topic.name: topology.topics[topic.name] for topic in existing if topic.name}


def offsets_of(
    topology: Topology,
    topics: Iterable[str],
    timestamp: int = LATEST,
    isolation: int = 0,
    *,
    replica_id: int = -1,
) -> Steps[dict[TopicPartition, int]]:
    """Return an offset of each partition of topics. With a replica's id, the latest includes uncommitted records."""
    wanted = dict.fromkeys((yield from partitions_of(topology, topics)), timestamp)
    offsets, errors = yield from ask_leaders(topology, wanted, isolation, replica_id)
    if errors:
        raise errors[0]
    return {partition: result.offset for partition, result in offsets.items()}


def settings_of(
    _topology: Topology, topics: Iterable[str], names: Iterable[str]
) -> Steps[dict[str, dict[str, str]]]:
    """Return some settings of topics."""
    return config_values(TOPIC, topics, names, on_refusal=check)


def set_read_only(_topology: Topology, topics: Mapping[str, bool], mirror: str = "") -> Steps[None]:
    """Make topics read-only, or writable again. A promotion names its `mirror`, which the cluster remembers."""
    steps = {
        (TOPIC, name): [SettingStep(READ_ONLY, SET if is_on else DELETE, "true")]
        for name, is_on in topics.items()
    }
    return alter_configs(steps, on_refusal=check, frozen_for=mirror)


def promoting_mirrors(_topology: Topology, topics: Iterable[str]) -> Steps[dict[str, str]]:
    """Return those topics that a promotion has made read-only, each with the mirror that the promotion has named."""
    request = metadata_request(topics)
    request.with_history = True
    response = yield from call(request, MetadataResponse)
    return {topic.name: topic.frozen_for for topic in response.topics if topic.name and topic.frozen_for}


def _is_read_only_everywhere(topology: Topology, topics: list[str]) -> Steps[bool]:
    yield from fetch_metadata([], topology)
    request = describe_configs_request([(TOPIC, topic) for topic in topics], [READ_ONLY])
    replies = yield [RequestStep(request, node) for node in topology.addresses]
    for reply in replies:
        if isinstance(reply, ClientError):
            raise reply
    if not replies:
        raise Unanswered("the cluster's metadata lists no brokers yet")
    results = [result for reply in replies for result in reply.results]
    for result in results:
        check(result.error_code, result.resource_name, result.error_message)
    return all(
        any(entry.name == READ_ONLY and entry.value == "true" for entry in result.configs)
        for result in results
    )


def freeze(side: MirrorSide, topics: list[str], frozen: list[str], mirror: str = "") -> MirrorProcedure[None]:
    """Make topics read-only, and wait until every broker knows.

    The topics that were writable are added to `frozen` first, so that the caller can undo the change after an
    error. `mirror` is explained at `set_read_only`.
    """
    settings = yield from at(side, settings_of, topics, [READ_ONLY])
    if writable := [name for name in topics if settings[name].get(READ_ONLY) != "true"]:
        frozen += writable
        yield from at(side, set_read_only, dict.fromkeys(writable, True), mirror)
    while not (yield from at(side, _is_read_only_everywhere, topics)):
        yield Patience("a broker does not know yet that the topics are read-only")
