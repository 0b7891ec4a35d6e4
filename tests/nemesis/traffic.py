"""Starts the soak's applications and its backup, and compares what they were told with what the cluster holds."""

from collections.abc import Iterator
from contextlib import suppress

from tests.cli.command import in_process
from tests.clients.support import until
from tests.nemesis.applications import (
    EVENTS,
    JOBS,
    PARTITIONS,
    PROFILES,
    SHARE_GROUP,
    VISITS,
    ProfileWriter,
    Replayer,
    ShareMember,
    Visitors,
)
from tests.nemesis.confluent_client import login_settings
from tests.nemesis.hosts import RECOVERY_S
from tests.nemesis.judge import LEDGER, STATEMENTS, Stored, compaction_errors, delivery_errors, storage_errors
from tests.nemesis.secured_hosts import SecuredHosts
from tests.process.workload import OnceProducer, read_all

CLIENT_SETTINGS = {
    "socket.connection.setup.timeout.ms": 5000,
    "reconnect.backoff.max.ms": 1000,
    "topic.metadata.refresh.interval.ms": 5000,
    "metadata.recovery.strategy": "none",
    "log_level": 0,
}
IMPATIENT = {"socket.timeout.ms": 5000}
"""The settings with which the consumers and the visitors notice a dead broker soon.

The long-lived producers keep the default timeout. If librdkafka's re-authentication times out, it fails a queued batch,
raises its epoch, and sends the batches that were in flight to other brokers again as new ones.
"""
TOPIC_SETTINGS = {
    EVENTS: {"remote.storage.enable": "true", "segment.ms": 20_000, "local.retention.ms": 10_000},
    PROFILES: {"cleanup.policy": "compact", "segment.ms": 20_000, "delete.retention.ms": 120_000},
}


class Traffic:
    """The running applications."""

    def __init__(self, cluster: SecuredHosts) -> None:
        self._cluster = cluster
        settings = CLIENT_SETTINGS | login_settings(*cluster.login)
        for topic, partitions in PARTITIONS.items():
            cluster.create(topic, partitions, **TOPIC_SETTINGS.get(topic, {}))
        cluster.admin("group", "config", SHARE_GROUP, "--set", "share.auto.offset.reset=earliest")
        topics = ",".join([*PARTITIONS, LEDGER, STATEMENTS])
        cluster.admin("backup", "enable", "--topics", topics, "--full-every", "5m", "--keep", "5m", "--force")
        self._producers = {
            topic: OnceProducer(cluster.bootstrap, topic, PARTITIONS[topic], topic, padding, **settings)
            for topic, padding in {EVENTS: b"." * 500, JOBS: b""}.items()
        }
        settings |= {"bootstrap.servers": cluster.bootstrap}
        self._profiles = ProfileWriter(settings)
        settings = settings | IMPATIENT
        self._visitors = Visitors(settings)
        self._members = [ShareMember(settings), ShareMember(settings)]
        replayer = Replayer(settings, self._producers[EVENTS])
        self._applications = [self._profiles, self._visitors, replayer, *self._members]
        self._workers = [*self._producers.values(), *self._applications]

    def check(self) -> None:
        """Raise the error that has ended an application."""
        for worker in self._workers:
            worker.check()

    def progress(self) -> None:
        """Wait until the cluster has served every application again."""
        waiting = {application: application.successes for application in self._applications}
        for application, successes in waiting.items():
            until(
                lambda: self.check() or application.successes > successes,  # noqa: B023 – called at once
                f"{type(application).__name__} goes on after the errors {dict(application.errors)}",
                RECOVERY_S,
            )

    def close(self) -> None:
        for worker in self._workers:
            worker.abandon()

    def finish(self) -> None:
        """Stop producing, let the share group catch up, and stop the other applications."""
        for producer in self._producers.values():
            producer.stop()
            print(f"{producer.topic}: {len(producer.acknowledged)} records")
        with suppress(AssertionError):  # `errors` names the jobs
            until(lambda: not any(self._delivery_errors()), "all jobs are done", RECOVERY_S)
        for application in self._applications:
            application.stop()
            print(
                f"{type(application).__name__}: {application.successes} successes; errors: {dict(application.errors)}"
            )

    def errors(self) -> Iterator[str]:
        """Yield all that is wrong, after `finish`."""
        for topic, producer in self._producers.items():
            yield from (f"{topic}: a record was refused: {error}" for error in set(producer.refused))
            yield from storage_errors(topic, producer.acknowledged, self._read(topic))
        yield from storage_errors(VISITS, self._visitors.acknowledged, self._read(VISITS))
        yield from compaction_errors(self._profiles.acknowledged, self._read(PROFILES))
        yield from self._delivery_errors()
        for segment in self._cluster.directory.glob(f"node-*/{EVENTS}-*/{0:020}.log"):
            yield f"tiering has not removed {segment}"
        yield from self._backup_errors()

    def _delivery_errors(self) -> Iterator[str]:
        accepted = set().union(*(member.accepted for member in self._members))
        confirmed = [job for member in self._members for job in member.confirmed]
        return delivery_errors(self._producers[JOBS].acknowledged.values(), accepted, confirmed)

    def _backup_errors(self) -> Iterator[str]:
        cluster = self._cluster
        store = ("--config", cluster.directory / "node-1.toml")
        cluster.admin("backup", "status", "--wait", RECOVERY_S)
        verified = in_process("backup", "verify", *store, "--start", "--work-dir", cluster.directory)
        if verified.returncode:
            yield f"rafka backup verify: {verified.stdout}{verified.stderr}"
        for topic, producer in self._producers.items():
            copy = f"{topic}.restored"
            cluster.allow(copy)
            cluster.admin("restore", *store, "--topic", f"{topic}={copy}")
            yield from storage_errors(copy, producer.acknowledged, self._read(copy))

    def _read(self, topic: str) -> Stored:
        partitions = PARTITIONS[topic.removesuffix(".restored")]
        stored = read_all(
            self._cluster.bootstrap, topic, partitions, has_gaps=True, **login_settings(*self._cluster.login)
        )
        return {
            (index, offset): value for index, records in stored.items() for offset, value in records.items()
        }
