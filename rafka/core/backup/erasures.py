"""The erasures that a restore applies: the newest that the backup knows, and not those of its restore point."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from rafka.core.backup.catalogue import Catalogue
from rafka.core.backup.metadata import image_of
from rafka.core.backup.names import PointId
from rafka.core.backup.points import read_state
from rafka.core.backup.reads import BackupError
from rafka.core.config.security.erasures import Erasure
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.erasures import erasures_of, inherited
from rafka.core.metadata.topics.fork_origins import descendants
from rafka.core.script import Script
from rafka.core.types import Uuid

ErasuresByTopic = dict[Uuid, Sequence[Erasure]]


class SavedErasures(NamedTuple):
    """A topic's list from outside the backup."""

    topic_id: Uuid
    erasures: Sequence[Erasure]


def newest_erasures(
    catalogue: Catalogue, point: PointId, topics: Iterable[Uuid], saved: Sequence[SavedErasures] = ()
) -> Script[ErasuresByTopic]:
    """Return all known erasures of each of a point's topics; some may come twice. Raises BackupError."""
    wanted, last = dict.fromkeys(topics), catalogue.points[-1]
    found = yield from _stored_erasures(catalogue, point, wanted)
    more = list(_with_forks(image_of((yield from read_state(point)).metadata), saved)) if saved else []
    # A new chain's first point is cut before its full copy, so the old chain may have gone beyond it.
    for beyond in [one for one in catalogue.points[:-1] if one.chain != last.chain][-1:]:
        if beyond.time_ms >= last.time_ms:
            image = image_of((yield from read_state(beyond)).metadata)
            more += [
                SavedErasures(one.topic_id, erasures_of(image, one.name)) for one in image.topics.values()
            ]
    for topic_id, erasures in more:
        if erasures and topic_id in wanted:
            found[topic_id] = [*found.get(topic_id, ()), *erasures]
    return found


def _with_forks(image: Image, saved: Sequence[SavedErasures]) -> Iterator[SavedErasures]:
    for one in saved:
        forks = descendants(image, one.topic_id)
        if not forks and image.topic_by_id(one.topic_id) is None:
            about = f"a list of erasures is of the topic with the id {one.topic_id.hex()}"
            raise BackupError(f"{about}, and the restore point has neither it nor a fork of it: leave it out")
        yield one
        yield from (SavedErasures(fork.topic_id, inherited(one.erasures)) for fork in forks)


def _stored_erasures(catalogue: Catalogue, point: PointId, topics: Iterable[Uuid]) -> Script[ErasuresByTopic]:
    """Return the list of each of a point's topics, from the last point that has the topic."""
    later = [one for one in catalogue.points if one >= point]
    read: dict[int, ErasuresByTopic] = {}
    found: ErasuresByTopic = {}
    for topic_id in topics:
        has, lacks, probe = -1, len(later), len(later) - 1
        while has + 1 < lacks:
            if probe not in read:
                image = image_of((yield from read_state(later[probe])).metadata)
                read[probe] = {one.topic_id: erasures_of(image, one.name) for one in image.topics.values()}
            has, lacks = (probe, lacks) if topic_id in read[probe] else (has, probe)
            probe = (has + lacks) // 2
        if erasures := read[has][topic_id]:
            found[topic_id] = erasures
    return found
