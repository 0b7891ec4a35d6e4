"""The real brokers of a simulation, with timeouts so short that a run of seconds has many rebalances."""

from functools import cache
from typing import Final

from rafka.sim.world.broker import broker
from rafka.sim.world.cluster import PORT, cluster
from rafka.sim.world.process import Boot

SESSION_MS: Final = 800
TRANSACTION_MS: Final = 1_000
_SETTINGS: Final = {
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "200",
    "group.streams.session.timeout.ms": str(SESSION_MS),
    "group.streams.heartbeat.interval.ms": "150",
    "group.streams.assignment.interval.ms": "0",
    "log.message.timestamp.after.max.ms": str((1 << 63) - 1),
    "log.retention.ms": "-1",
}


def bootstrap_of(count: int) -> str:
    """Return the addresses of the brokers."""
    return ",".join(f"{_address(number, count)}:{PORT}" for number in range(1, count + 1))


@cache
def boots_of(count: int, standbys: int) -> list[Boot]:
    """Return the boot functions of one broker, or of a cluster whose topics have three replicas."""
    replicas = str(min(count, 3))
    pairs = _SETTINGS | {
        "group.streams.num.standby.replicas": str(standbys),
        "default.replication.factor": replicas,
        "offsets.topic.replication.factor": replicas,
        "transaction.state.log.replication.factor": replicas,
    }
    if count == 1:
        return [broker(pairs | {"listeners": f"PLAINTEXT://{bootstrap_of(1)}"})]
    pairs |= {"min.insync.replicas": "2", "replica.fetch.backoff.ms": "50"}
    return cluster([_address(number, count) for number in range(1, count + 1)], pairs)


def _address(number: int, count: int) -> str:
    return "127.0.0.1" if count == 1 else f"10.0.0.{number}"
