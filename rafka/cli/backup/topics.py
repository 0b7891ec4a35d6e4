"""`rafka restore --topic`: write the committed records of some topics of a restore point into a running cluster.

The records are read twice. The first pass checks them all, and finds the aborted ones, before anything is created.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from rafka.cli.backup.erasures import live_erasures
from rafka.cli.backup.store import BackupReader
from rafka.cli.network import credentials
from rafka.cli.network.admin import admin_of
from rafka.cli.network.scripts import explained_errors
from rafka.cli.terminal.progress import ProgressLine
from rafka.client.blocking import Producer
from rafka.core.backup.catalogue import Catalogue
from rafka.core.backup.committed import CommittedRecords
from rafka.core.backup.erasures import SavedErasures, newest_erasures
from rafka.core.backup.metadata import image_of
from rafka.core.backup.names import PointId
from rafka.core.backup.points import read_state
from rafka.core.backup.replay import plan_replay, replay
from rafka.core.backup.rows import LogKey
from rafka.core.config.security.encryption import KEY_IDS
from rafka.core.config.throttled import FOLLOWER_REPLICAS, LEADER_REPLICAS
from rafka.core.config.topic import MIRROR_MARKS, READ_ONLY
from rafka.core.errors import RafkaError
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from rafka.core.record.batch import Batch
from rafka.core.script import Script
from rafka.formats.timestamps import iso
from rafka.net.compression import Compression

_NOT_COPIED: Final = (READ_ONLY, LEADER_REPLICAS, FOLLOWER_REPLICAS, *MIRROR_MARKS)
_TIMESTAMP_RULES: Final = "message.timestamp."
"""They would refuse the old timestamps, or replace them."""
_RECORD_BYTES_MAX: Final = 30 << 20


def restore_topics(
    reader: BackupReader,
    catalogue: Catalogue,
    point: PointId,
    names: Mapping[str, str],
    bootstrap: str,
    saved: Sequence[SavedErasures],
) -> dict[str, int]:
    """Create a new topic for each old name, and fill it. Return their numbers of records. Raises RafkaError."""
    state = reader.run(read_state(point))
    image = image_of(state.metadata)
    topics = {_topic(image, old, point).topic_id: new for old, new in names.items()}
    cuts = [one for one in state.cuts if one.topic_id in topics]
    saved = [*saved, *live_erasures(bootstrap, (image.topics[old] for old in names))]
    erasures = reader.run(newest_erasures(catalogue, point, topics, saved))
    codecs = Compression()
    logs = {one.key: CommittedRecords(one, erasures.get(one.topic_id, ()), codecs) for one in cuts}
    plan = reader.run(plan_replay(point, cuts))

    def study(key: LogKey, batches: list[Batch]) -> Script[None]:
        logs[key].study(batches)
        yield from ()

    reader.run(replay(plan, study))
    _create(image, names, bootstrap)
    counts = dict.fromkeys(names.values(), 0)
    producer = Producer(
        bootstrap,
        client_id=credentials.client_id(),
        security=credentials.current(),
        max_request_size=_RECORD_BYTES_MAX,
        allow_auto_create_topics=False,
    )
    try:
        with explained_errors(), producer, ProgressLine("restored") as progress:

            def send(key: LogKey, batches: list[Batch]) -> Script[None]:
                name = topics[key[0]]
                for one in logs[key].records(batches):
                    time_ms = None if one.timestamp is None or one.timestamp < 0 else one.timestamp
                    producer.enqueue(
                        name, one.value, key=one.key, headers=one.headers, partition=key[1], timestamp=time_ms
                    )
                    counts[name] += 1
                    progress.advance(1)
                yield from ()

            reader.run(replay(plan, send))
    except RafkaError as error:
        raise RafkaError(
            f"{error}; delete the unfinished {', '.join(counts)} before you try again"
        ) from error
    return counts


def _topic(image: Image, name: str, point: PointId) -> TopicImage:
    topic = image.topic(name)
    if topic is None:
        raise RafkaError(f"the restore point of {iso(point.time_ms)} has no topic {name}: try another --at")
    if name in INTERNAL_TOPICS or KEY_IDS in image.own_config(name):
        what = "internal" if name in INTERNAL_TOPICS else "encrypted"
        raise RafkaError(f"{name} is {what}, so it is restored only with its cluster: leave out --topic")
    return topic


def _create(image: Image, names: Mapping[str, str], bootstrap: str) -> None:
    with explained_errors(), admin_of(bootstrap) as admin:
        for old, new in names.items():
            own = image.own_config(old)
            kept = (key for key in own if key not in _NOT_COPIED and not key.startswith(_TIMESTAMP_RULES))
            admin.create_topic(
                new, len(image.topics[old].partitions), configs={key: own[key] for key in kept}
            )
