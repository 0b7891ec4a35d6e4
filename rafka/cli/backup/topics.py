"""`rafka restore --topic`: write the committed records of some topics of a restore point into a running cluster.

The records are read twice. The first pass checks them all, and finds the aborted ones, before anything is created.
The second pass produces them.

While a new topic is filled, it has permissive settings that accept any record. It gets the old topic's settings
only afterwards, because those may have changed since a record was written, and the cluster's defaults may differ. A
bound is a limit that the topic policy of the cluster or a tenant puts on a setting, and it may forbid a permissive
value.
"""

import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import Final

import attrs

from rafka.cli.backup.erasures import live_erasures
from rafka.cli.backup.store import BackupReader, gap_notes
from rafka.cli.network import credentials
from rafka.cli.network.admin import admin_of
from rafka.cli.network.scripts import explained_errors
from rafka.cli.terminal.progress import ProgressLine
from rafka.client.blocking import Admin, Producer
from rafka.client.errors import BrokerError, NotThere
from rafka.client.settings import CODECS
from rafka.core.backup.catalogue import Catalogue
from rafka.core.backup.choice import topics_left_out
from rafka.core.backup.committed import CommittedRecords
from rafka.core.backup.erasures import SavedErasures, newest_erasures
from rafka.core.backup.metadata import DISKLESS_REPLICAS, RETENTION, image_of
from rafka.core.backup.names import PointId
from rafka.core.backup.points import read_state
from rafka.core.backup.replay import ReplayPlan, plan_replay, replay
from rafka.core.backup.rows import LogKey
from rafka.core.config.combinations import TopicOperation, conflicts_of
from rafka.core.config.log import DECOMPRESSED_BYTES_MAX, INT64_MAX
from rafka.core.config.remote.tiering import is_diskless, is_tiered
from rafka.core.config.setting import INT32_MAX, entries
from rafka.core.config.topic import SCHEMA_VALIDATION, kinds_in
from rafka.core.config.transfers import TRANSFERS, SettingFate
from rafka.core.errors import ErrorCode, RafkaError
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from rafka.core.record.batch import Batch
from rafka.core.script import Script
from rafka.core.types import Uuid
from rafka.formats.timestamps import iso
from rafka.formats.units import counted
from rafka.net.compression import Compression

_POLICY: Final = "cleanup.policy"
_WHILE_FILLED: Final = {
    _POLICY: "delete",
    "max.decompressed.message.bytes": str(DECOMPRESSED_BYTES_MAX),
    "max.message.bytes": str(INT32_MAX),
    "message.timestamp.after.max.ms": str(INT64_MAX),
    "message.timestamp.before.max.ms": str(INT64_MAX),
    "message.timestamp.type": "CreateTime",
    **dict.fromkeys(SCHEMA_VALIDATION, "false"),
}
"""The permissive settings that a new topic has until all its records are written."""
_RECORD_BYTES_MAX: Final = 30 << 20
_METADATA_POLL_S: Final = 0.1
_METADATA_POLLS: Final = 100


@attrs.define
class NewTopic:
    """A topic that a restore is creating from a backed-up one."""

    name: str
    old: TopicImage
    own: dict[str, str]
    """The setting overrides of the old topic, which the new one gets at the end."""
    codecs: Counter[int] = attrs.field(factory=Counter)
    """The bytes of the old topic's batches, by compression codec."""
    records: int = 0
    oldest_ms: int = INT64_MAX
    """The earliest timestamp among the records written so far."""
    retention_ms: int = -1
    """The retention time that applied to the new topic before `suspend_retention`."""
    is_retention_suspended: bool = False
    notes: list[str] = attrs.field(factory=list)
    """Messages for the user about how the new topic differs from the old one."""

    @property
    def compression(self) -> str:
        """The codec that most of the old topic's bytes have, so that the new topic needs about the same space."""
        return max(CODECS, key=lambda name: self.codecs[CODECS[name]])

    def create(self, admin: Admin) -> None:
        """Create the topic with settings that accept any record. If tiering is refused, create it without."""
        first = self.old.partitions[0]
        try:
            self._create(admin, len(first.replicas) - len(first.removing_replicas))
        except BrokerError as error:
            if error.code != ErrorCode.INVALID_CONFIG or not is_tiered(self.own):
                raise
            replicas = DISKLESS_REPLICAS if is_diskless(self.own) else len(first.replicas)
            # Keep only the settings that are copied unchanged, which leaves out those for tiering.
            self.own = _with_fate(self.own, SettingFate.FOLLOWS)
            self._create(admin, replicas)
            self.notes.append(
                f"{self.name} is only on the disks, since its settings were refused: {error.message}"
            )

    def _create(self, admin: Admin, replicas: int) -> None:
        """Create the topic with as many of the wanted replicas as the cluster has brokers for."""
        for count in range(replicas, 0, -1):
            try:
                self._create_within_bounds(admin, count)
                break
            except BrokerError as error:
                if error.code != ErrorCode.INVALID_REPLICATION_FACTOR or count == 1:
                    raise
        if count < replicas:
            self.notes.append(
                f"{self.name} has {counted(count, 'replica')}, not {replicas}: brokers are lacking"
            )

    def _create_within_bounds(self, admin: Admin, replicas: int) -> None:
        """Create the topic with those of the widest settings that the cluster's or the tenant's bounds allow."""
        partitions = len(self.old.partitions)
        try:
            admin.create_topic(self.name, partitions, replicas, self.own | _WHILE_FILLED)
        except BrokerError as error:
            if error.code != ErrorCode.POLICY_VIOLATION:
                raise
            admin.create_topic(self.name, partitions, replicas, self.own | {_POLICY: _WHILE_FILLED[_POLICY]})
            for name, text in _WHILE_FILLED.items():
                self._widen(admin, name, text)

    def _widen(self, admin: Admin, name: str, text: str) -> bool:
        """Change a setting while the topic is filled. Return False if a bound forbids the value."""
        try:
            admin.alter_configs(self.name, {name: text})
        except BrokerError as error:
            if error.code != ErrorCode.POLICY_VIOLATION:
                raise
            return False
        return True

    def suspend_retention(self, admin: Admin) -> None:
        """Remember the topic's retention time, which may be the cluster's default, and disable retention by time."""
        self.retention_ms = self._await_retention(admin)
        self.is_retention_suspended = self._widen(admin, RETENTION, "-1")

    def _await_retention(self, admin: Admin) -> int:
        """Return the new topic's retention time. The broker that is asked may not have learned of the topic yet."""
        for _ in range(_METADATA_POLLS):
            with suppress(NotThere):
                return int(admin.describe_configs(self.name)[RETENTION].value or -1)
            time.sleep(_METADATA_POLL_S)
        raise RafkaError(f"a broker does not learn of the new topic {self.name}: `rafka health` says why")

    def finish(self, admin: Admin) -> None:
        """Give it the old topic's settings, unless retention would then delete some of its records at once."""
        changes = {name: self.own.get(name) for name in (*_WHILE_FILLED, RETENTION)}
        deletes = "delete" in entries(self.own.get(_POLICY, "delete"))
        has_expired_records = deletes and 0 <= self.retention_ms < time.time() * 1000 - self.oldest_ms
        if has_expired_records and not self.is_retention_suspended:
            self.notes.append(
                f"{self.name} has expired records, which the brokers delete because a bound forbids {RETENTION}=-1: "
                "to keep them, lift the bound and restore the topic again"
            )
        elif has_expired_records:
            del changes[RETENTION]
            self.notes.append(
                f"{self.name} has expired records, so its retention is off: to delete them, run "
                f"`rafka topic config {self.name} --set {RETENTION}={self.retention_ms}`"
            )
        admin.alter_configs(self.name, changes)


def restore_topics(
    reader: BackupReader,
    catalogue: Catalogue,
    point: PointId,
    names: Mapping[str, str],
    bootstrap: str,
    saved: Sequence[SavedErasures],
) -> list[NewTopic]:
    """Create a new topic for each old name, and fill it. Raises RafkaError."""
    state = reader.run(read_state(point))
    image = image_of(state.metadata)
    new_topics = [_new_topic(image, *old_and_new, point) for old_and_new in names.items()]
    topics = {topic.old.topic_id: topic for topic in new_topics}
    with explained_errors(), admin_of(bootstrap) as admin:
        if taken := sorted(set(names.values()).intersection(admin.list_topics(internal=True))):
            raise RafkaError(f"the topic {taken[0]} already exists: choose another name, or delete it")
    # A cut gives the range of offsets that the restore point has of one partition. Its key is (topic id,
    # partition).
    cuts = [cut for cut in state.cuts if cut.topic_id in topics]
    # Records that `rafka erase` has removed must not come back, so collect the erasures from all sources.
    saved = [*saved, *live_erasures(bootstrap, (topic.old for topic in new_topics))]
    erasures = reader.run(newest_erasures(catalogue, point, topics, saved))
    for topic in new_topics:
        topic.notes += gap_notes(
            reader, point, [cut for cut in cuts if cut.topic_id == topic.old.topic_id], image
        )
    codecs = Compression()
    logs = {cut.key: CommittedRecords(cut, erasures.get(cut.topic_id, ()), codecs) for cut in cuts}
    plan = reader.run(plan_replay(point, cuts))

    def study(key: LogKey, batches: list[Batch]) -> Script[None]:
        logs[key].study(batches)
        for view, header in batches:
            topics[key[0]].codecs[header.codec] += 0 if header.is_control else len(view)
        yield from ()  # `replay` expects a generator, although this callback does no I/O

    reader.run(replay(plan, study))
    unfinished = []
    try:
        with explained_errors(), admin_of(bootstrap) as admin:
            for topic in new_topics:
                topic.create(admin)
                unfinished.append(topic.name)
                topic.suspend_retention(admin)
            _fill(reader, plan, logs, topics, bootstrap)
            for topic in new_topics:
                topic.finish(admin)
                unfinished.remove(topic.name)
    except RafkaError as error:
        if not unfinished:
            raise
        raise RafkaError(
            f"{error}; delete the unfinished {', '.join(unfinished)} before you try again"
        ) from error
    return new_topics


def _new_topic(image: Image, old: str, name: str, point: PointId) -> NewTopic:
    topic = image.topic(old)
    overrides = image.own_config(old)
    if topic is None:
        raise RafkaError(f"the restore point of {iso(point.time_ms)} has no topic {old}: try another --at")
    if old in topics_left_out(image):
        raise RafkaError(
            f"the restore point of {iso(point.time_ms)} leaves out the records of {old}: try another --at"
        )
    if old in INTERNAL_TOPICS:
        raise RafkaError(f"{old} is internal, so it is restored only with its cluster: leave out --topic")
    for conflict in conflicts_of(kinds_in(overrides), TopicOperation.RESTORE_TOPIC):
        if conflict.second is TopicOperation.RESTORE_TOPIC:
            raise RafkaError(conflict.explain(old))
    new_topic = NewTopic(name, topic, _with_fate(overrides, SettingFate.FOLLOWS, SettingFate.TRANSLATED))
    if left_behind := _with_fate(overrides, SettingFate.STAYS):
        new_topic.notes.append(f"{name} does not get these settings of {old}: {', '.join(left_behind)}")
    return new_topic


def _with_fate(overrides: Mapping[str, str], *fates: SettingFate) -> dict[str, str]:
    """Return the overrides that have one of these fates when a single topic is restored.

    A setting's fate says whether the new topic gets the same value (FOLLOWS), a derived one (TRANSLATED) or none
    (STAYS).
    """
    return {name: text for name, text in overrides.items() if TRANSFERS[name].topic_restore in fates}


def _fill(
    reader: BackupReader,
    plan: ReplayPlan,
    logs: Mapping[LogKey, CommittedRecords],
    topics: Mapping[Uuid, NewTopic],
    bootstrap: str,
) -> None:
    with ExitStack() as stack:
        progress = stack.enter_context(ProgressLine("restored"))
        producers = {
            codec: stack.enter_context(_producer(bootstrap, codec))
            for codec in {topic.compression for topic in topics.values()}
        }

        def send(key: LogKey, batches: list[Batch]) -> Script[None]:
            topic = topics[key[0]]
            enqueue, name = producers[topic.compression].enqueue, topic.name
            for record in logs[key].records(batches):
                time_ms = None if record.timestamp is None or record.timestamp < 0 else record.timestamp
                enqueue(
                    name,
                    record.value,
                    key=record.key,
                    headers=record.headers,
                    partition=key[1],
                    timestamp=time_ms,
                )
                if time_ms is not None and time_ms < topic.oldest_ms:
                    topic.oldest_ms = time_ms
                topic.records += 1
                progress.advance(1)
            yield from ()

        reader.run(replay(plan, send))


def _producer(bootstrap: str, compression: str) -> Producer:
    return Producer(
        bootstrap,
        client_id=credentials.client_id(),
        security=credentials.current(),
        compression_type=compression,
        max_request_size=_RECORD_BYTES_MAX,
        allow_auto_create_topics=False,
    )
