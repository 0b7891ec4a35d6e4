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

from rafka.balance.planner import Move
from rafka.balance.reassignments import described, targets
from rafka.balance.settings import BROKER, EVERY_BROKER, TOPIC, SettingsResource, alter, settings_of
from rafka.client.network.network_client import NetworkClient
from rafka.client.script import Steps
from rafka.core.config.throttled import ALL, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS

RATES = LEADER_RATE, FOLLOWER_RATE
LISTS = LEADER_REPLICAS, FOLLOWER_REPLICAS


def rate_of() -> Steps[int | None]:
    """Return the cluster-wide rate in bytes per second; None if unset."""
    settings = yield from settings_of([(BROKER, EVERY_BROKER)], RATES)
    rates = [int(text) for text in settings[BROKER, EVERY_BROKER].values()]
    return min(rates, default=None)


def set_rate(rate: int) -> Steps[None]:
    """Limit each broker's incoming and outgoing throttled replication to `rate` bytes per second."""
    yield from alter({(BROKER, EVERY_BROKER): dict.fromkeys(RATES, str(rate))})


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
    wanted: dict[SettingsResource, dict[str, str | None]] = {}
    current = yield from settings_of([(TOPIC, name) for name in lists], LISTS)
    for (kind, topic), topic_settings in current.items():
        pairs = zip(LISTS, map(",".join, lists[topic]), strict=True)
        wanted[kind, topic] = {name: text for name, text in pairs if topic_settings.get(name) != ALL}
    yield from alter(wanted, is_more=True)


def release(cluster: NetworkClient) -> Steps[None]:
    """Remove the throttle."""
    topics = (yield from described(cluster)).topics
    resources = [(BROKER, EVERY_BROKER), *((TOPIC, topic.name or "") for topic in topics)]
    current = yield from settings_of(resources, (*RATES, *LISTS))
    unwanted: dict[SettingsResource, dict[str, str | None]] = {
        resource: {name: None for name, text in settings.items() if text != ALL}
        for resource, settings in current.items()
    }
    yield from alter(unwanted)


def release_if_idle(cluster: NetworkClient) -> Steps[None]:
    """Remove the throttle, unless reassignments of another client still rely on it."""
    _, moving = yield from targets((yield from described(cluster)))
    if not moving:
        yield from release(cluster)
