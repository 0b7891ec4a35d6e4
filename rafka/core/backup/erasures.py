"""The erasures that a restore applies: the newest that the backup knows, and not those of its restore point."""

from collections.abc import Iterable, Sequence

from rafka.core.backup.catalogue import Catalogue
from rafka.core.backup.metadata import image_of
from rafka.core.backup.names import PointId
from rafka.core.backup.points import read_state
from rafka.core.config.security.erasures import Erasure
from rafka.core.metadata.topics.erasures import erasures_of
from rafka.core.script import Script
from rafka.core.types import Uuid

ErasuresByTopic = dict[Uuid, Sequence[Erasure]]


def newest_erasures(catalogue: Catalogue, point: PointId, topics: Iterable[Uuid]) -> Script[ErasuresByTopic]:
    """Return the list of each of a point's topics, from the last point that has the topic. Raises BackupError."""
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
