"""`rafka backup verify --start`: restore a point to one temporary broker, and read everything from it.

The trial cannot affect the backed-up cluster or its surroundings:

- Only `BackupReader`, which refuses every write, has access to the store. All records are downloaded, so the broker
  depends on no object of the backup. Its tiered topics get an empty store in the temporary directory.
- Of the given settings, the broker gets only the encryption keys. Of the cluster-wide settings in the restored
  metadata, it keeps only the defaults of topics. A restore removes mirrors in any case.
- The broker listens on loopback, and admits only a user with a random password.
"""

import secrets
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import attrs

from rafka.admin.backup.reader import BackupReader
from rafka.admin.backup.trial_broker import DATA, TrialBroker, running_broker
from rafka.client.blocking import Admin, Consumer
from rafka.client.offsets import TopicPartition
from rafka.client.security.settings import ClientSecurity
from rafka.common.formats.timestamps import iso
from rafka.common.formats.units import counted, size_text
from rafka.common.platforms import refusal_on_windows
from rafka.common.progress import ProgressFactory
from rafka.core.backup.catalogue import Catalogue
from rafka.core.backup.metadata import suspend_retention
from rafka.core.backup.names import PointId
from rafka.core.backup.protections import suspend_tenant_expiry
from rafka.core.backup.rows import Cut
from rafka.core.config.remote.store import STORE_URL
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.config.restoring import RESTORE_MARK
from rafka.core.config.security.authorization import AUTHORIZER
from rafka.core.config.security.encryption import KEY_FILE, KEY_PROVIDER, KEYS
from rafka.core.config.setting import INT32_MAX
from rafka.core.config.settings import Settings
from rafka.core.config.topic import TOPIC_SETTINGS
from rafka.core.errors import RafkaError
from rafka.core.metadata.configs.encryption import keyring_of, missing_keys
from rafka.core.metadata.image import Image
from rafka.core.metadata.opaque_records import QUOTA
from rafka.core.node.backup.restore import Restoration, plan_restoration
from rafka.core.raft.voters import NO_VOTERS
from rafka.core.stored.config_record import ConfigRecord
from rafka.io.broker import with_keys
from rafka.io.storage.datadir import format_data_dir, random_uuid, uuid_text

STALLED_S: Final = 60
"""How long the broker may deliver nothing before the trial fails."""
_POLL_S: Final = 0.1
_NODE_ID: Final = 1
_USER: Final = "rafka_verify"


@attrs.frozen
class TrialReport:
    """What a trial has read, and how long each of its steps took."""

    size_bytes: int
    records: int
    """The records in all topics, including the internal topics and aborted transactions."""
    groups: int
    seconds: dict[str, float]
    """The duration of "restore", "start" and "read"."""

    def as_data(self) -> dict[str, object]:
        """Return the fields that --start adds to the JSON output."""
        seconds = {**self.seconds, "total": sum(self.seconds.values())}
        rounded = {step: round(duration, 3) for step, duration in seconds.items()}
        return {"records": self.records, "groups": self.groups, "seconds": rounded}

    def text(self) -> str:
        """Return the line that --start adds to the output."""
        steps = ", ".join(f"{step} {duration:.1f} s" for step, duration in self.seconds.items())
        what = f"{counted(self.records, 'record')} and {counted(self.groups, 'group')}"
        return f"a restored broker has served {what} in {sum(self.seconds.values()):.1f} s: {steps}"


def run_trial(
    given: Mapping[str, str],
    catalogue: Catalogue,
    point: PointId,
    work_dir: str | None,
    progress_of: ProgressFactory,
) -> TrialReport:
    """Restore a point, serve it and read it. `given` has the settings of the store and of the encryption keys.

    Raises RafkaError with the cause if the point cannot be served.
    """
    if refusal := refusal_on_windows("a trial of a restore"):
        raise RafkaError(refusal)
    seconds: dict[str, float] = {}
    with TemporaryDirectory(prefix="rafka-verify-", dir=work_dir) as name:
        folder = Path(name).absolute()
        reader = BackupReader(given, str(folder / DATA))
        with _timed(seconds, "restore"):
            restoration = reader.run(plan_restoration(catalogue, point, [_NODE_ID]))
            keys = _encryption_keys(given, restoration.image, folder)
            _isolate(restoration.image)
            size_bytes = _write_data_dir(reader, restoration, folder, progress_of)
        password = secrets.token_hex(16)
        login = ClientSecurity(
            {
                "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanism": "PLAIN",
                "sasl.username": _USER,
                "sasl.password": password,
            }
        )
        with running_broker(folder, keys | _broker_settings(folder, password)) as broker:
            try:
                with _timed(seconds, "start"):
                    address = broker.await_address()
                with _timed(seconds, "read"):
                    records = _read_partitions(broker, address, login, _partitions(restoration), progress_of)
                    groups = _read_groups(address, login)
                    broker.ensure_running()
            except RafkaError as error:
                log = "".join(f"\n  the broker logged: {line}" for line in broker.complaints())
                raise RafkaError(
                    f"the restore point of {iso(point.time_ms)} cannot be served: {error}{log}"
                ) from error
    return TrialReport(size_bytes, records, groups, seconds)


@contextmanager
def _timed(seconds: dict[str, float], step: str) -> Iterator[None]:
    began_s = time.monotonic()
    yield
    seconds[step] = time.monotonic() - began_s


def _encryption_keys(given: Mapping[str, str], image: Image, folder: Path) -> dict[str, str]:
    """Return the setting with the keys that the topics need. Raises RafkaError if a key is missing."""
    if not missing_keys(image, keyring_of(Settings.from_pairs({}))):
        return {}
    sources = {name: given[name] for name in (KEYS, KEY_FILE, KEY_PROVIDER) if name in given}
    settings = with_keys(Settings.from_pairs(sources), str(folder))
    if problems := missing_keys(image, keyring_of(settings)):
        raise RafkaError(f"{'; '.join(problems)}: give a broker's --config, or --set {KEY_FILE}=FILE")
    return {KEYS: settings.revealed()[KEYS]}


def _isolate(image: Image) -> None:
    """Remove from the metadata whatever would connect elsewhere, throttle the trial, or delete or hide records."""
    topic_defaults = {synonym for setting in TOPIC_SETTINGS.values() for synonym in setting.synonyms}
    for name in sorted(image.broker_configs.get("", {}).keys() - topic_defaults):
        image.apply(ConfigRecord(resource_type=BROKER, resource_name="", name=name, value=None))
    # `carried` holds metadata records under keys that begin with the kind of record.
    for key in [key for key in image.carried if key[0] == QUOTA]:
        del image.carried[key]
    suspend_retention(image)
    suspend_tenant_expiry(image)
    for topic in image.topics:
        for name, text in (("retention.bytes", "-1"), (RESTORE_MARK, None)):
            image.apply(ConfigRecord(resource_type=TOPIC, resource_name=topic, name=name, value=text))


def _write_data_dir(
    reader: BackupReader, restoration: Restoration, folder: Path, progress_of: ProgressFactory
) -> int:
    """Download all records into a new data directory, and return their size."""
    files = restoration.metadata_files(NO_VOTERS)
    format_data_dir(str(folder / DATA), uuid_text(random_uuid()), _NODE_ID, random_uuid(), files)
    with progress_of("restored") as progress:
        script = restoration.write_logs(
            _NODE_ID, lambda done, total: progress.tell(f"{size_text(done)} of {size_text(total)}")
        )
        return reader.run(script).size_bytes


def _broker_settings(folder: Path, password: str) -> dict[str, str]:
    """Create the broker's empty object store, and return its settings."""
    (store := folder / "store").mkdir()
    return {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        AUTHORIZER: "",  # its only user must read everything, whatever the restored ACLs say
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'PlainLoginModule required user_{_USER}="{password}";',
        "offsets.retention.minutes": str(INT32_MAX),
        STORE_URL: str(store),
    }


def _partitions(restoration: Restoration) -> dict[TopicPartition, Cut]:
    """Return the offsets that the restore point has of each partition."""
    topics = restoration.image.topics_by_id
    return {TopicPartition(topics[cut.topic_id].name, cut.partition): cut for cut in restoration.state.cuts}


def _read_partitions(
    broker: TrialBroker,
    address: str,
    login: ClientSecurity,
    cuts: Mapping[TopicPartition, Cut],
    progress_of: ProgressFactory,
) -> int:
    """Read and decode every partition up to its end in the restore point, and return the number of records."""
    records = 0
    with (
        Consumer(
            address, security=login, auto_offset_reset="earliest", isolation_level="read_uncommitted"
        ) as consumer,
        progress_of("read") as progress,
    ):
        _check_offsets(consumer, cuts)
        unread = {partition: cut for partition, cut in cuts.items() if cut.start_offset < cut.end_offset}
        consumer.assign(unread)
        progress_s = time.monotonic()
        while unread:
            batches = consumer.poll_batches(_POLL_S)
            count = sum(len(batch.values()) for batch in batches)
            records += count
            progress.advance(count)
            # Markers and empty batches move a position without delivering anything.
            moved = {batch.place for batch in batches if batch.place in unread} or list(unread)
            finished = [
                partition
                for partition in moved
                if consumer.position(partition) >= unread[partition].end_offset
            ]
            for partition in finished:
                del unread[partition]
            broker.ensure_running()
            if batches or finished:
                progress_s = time.monotonic()
            elif time.monotonic() - progress_s > STALLED_S:
                partition = next(iter(unread))
                raise RafkaError(f"{partition} cannot be read beyond offset {consumer.position(partition)}")
    return records


def _check_offsets(consumer: Consumer, cuts: Mapping[TopicPartition, Cut]) -> None:
    """Raise RafkaError if the broker's log of a partition ends before the restore point's."""
    ends = consumer.end_offsets(cuts) if cuts else {}
    for partition, cut in cuts.items():
        if ends[partition] < cut.end_offset:
            raise RafkaError(
                f"{partition} ends at offset {ends[partition]}, and should reach {cut.end_offset}"
            )


def _read_groups(address: str, login: ClientSecurity) -> int:
    """Ask the coordinators for every group's offsets, and return the number of groups."""
    with Admin(address, security=login) as admin:
        groups = admin.list_groups()
        for group in groups:
            admin.group_offsets(group.group_id)
    return len(groups)
