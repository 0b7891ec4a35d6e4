"""The reassignment throttle: two cluster-wide rates, and lists of throttled replicas for each topic (KIP-73).

The cluster stores the throttle, so a resumed run finds it and the last run removes it. A replica is listed
from just before its move until the move ends, so other replicas are not slowed. Rafka's controller then
unlists it, even if the client has died (`core/metadata/partitions/reassignment_throttle.py`); with Kafka's
controller `release` does that.

A client that is killed between listing replicas and starting their move leaves them listed until the next
`release`. The opposite order is worse: the move would run unthrottled, and a short move would be listed after
its end. Kafka has no request that does both.

Per-broker rates and topics that throttle all replicas ("*") belong to the operator and are left unchanged.
Kafka obeys a cluster-wide rate from version 4.0.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import TypeAlias

from rafka.admin.balance.planner import Move
from rafka.admin.balance.reassignments import described, targets
from rafka.client.admin_requests import ConfigResourceKey
from rafka.client.configs import (
    APPEND,
    EVERY_BROKER,
    SET,
    alter_configs,
    config_values,
    describe_configs,
    setting_steps,
    skip_deleted,
)
from rafka.client.network.network_client import NetworkClient
from rafka.client.script import Steps
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.config.throttled import ALL, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS

RATES = LEADER_RATE, FOLLOWER_RATE
LISTS = LEADER_REPLICAS, FOLLOWER_REPLICAS
_Changes: TypeAlias = dict[ConfigResourceKey, dict[str, str | None]]


def rate_of() -> Steps[int | None]:
    """Return the cluster-wide rate in bytes per second; None if unset."""
    settings = yield from config_values(BROKER, [EVERY_BROKER], RATES, on_refusal=skip_deleted)
    rates = [int(text) for text in settings[EVERY_BROKER].values() if text]
    return min(rates, default=None)


def set_rate(rate: int) -> Steps[None]:
    """Limit each broker's incoming and outgoing throttled replication to `rate` bytes per second."""
    yield from _alter({(BROKER, EVERY_BROKER): dict.fromkeys(RATES, str(rate))})


def throttle(moves: Iterable[Move]) -> Steps[None]:
    """Add the new replicas of these moves, and their sources, to the throttled lists."""
    lists: dict[str, tuple[list[str], list[str]]] = defaultdict(lambda: ([], []))
    for move in moves:
        if move.adding:
            leader_replicas, follower_replicas = lists[move.topic]
            leader_replicas += [f"{move.index}:{node}" for node in move.before]
            follower_replicas += [f"{move.index}:{node}" for node in move.adding]
    if not lists:
        return
    wanted: _Changes = {}
    current = yield from config_values(TOPIC, lists, LISTS, on_refusal=skip_deleted)
    for topic, topic_settings in current.items():
        pairs = zip(LISTS, map(",".join, lists[topic]), strict=True)
        wanted[TOPIC, topic] = {name: text for name, text in pairs if topic_settings.get(name) != ALL}
    yield from _alter(wanted, APPEND)


def release(cluster: NetworkClient) -> Steps[None]:
    """Remove the throttle."""
    topics = (yield from described(cluster)).topics
    resources = [(BROKER, EVERY_BROKER), *((TOPIC, topic.name or "") for topic in topics)]
    results = yield from describe_configs(resources, (*RATES, *LISTS), on_refusal=skip_deleted)
    unwanted: _Changes = {
        (result.resource_type, result.resource_name): {
            entry.name: None for entry in result.configs if entry.value and entry.value != ALL
        }
        for result in results
    }
    yield from _alter(unwanted)


def release_if_idle(cluster: NetworkClient) -> Steps[None]:
    """Remove the throttle, unless reassignments of another client still rely on it."""
    _, moving = yield from targets((yield from described(cluster)))
    if not moving:
        yield from release(cluster)


def _alter(changes: _Changes, operation: int = SET) -> Steps[None]:
    steps = {resource: setting_steps(pairs, operation) for resource, pairs in changes.items() if pairs}
    return alter_configs(steps, on_refusal=skip_deleted)
