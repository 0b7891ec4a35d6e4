"""Finds the erasures that a restore must apply. An erasure removes the records with certain keys from a topic.

A restore applies the newest erasures that the backup knows, not only those of its restore point. Otherwise
restoring an older point would bring erased records back.

A restore point is a consistent state of the cluster, and includes its metadata with the erasures. Points belong to
chains, each of which is a full copy followed by incremental points. The catalogue sorts them by chain first.

A fork is a topic that was created from another topic, and inherits that topic's records up to some offsets. An
erasure in the parent topic also applies to the records that its forks have inherited.
"""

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
    """A topic's erasures that were saved outside the backup."""

    topic_id: Uuid
    erasures: Sequence[Erasure]


def newest_erasures(
    catalogue: Catalogue, point: PointId, topics: Iterable[Uuid], saved: Sequence[SavedErasures] = ()
) -> Script[ErasuresByTopic]:
    """Return all known erasures of each of a point's topics; some may come twice. Raises BackupError."""
    wanted = dict.fromkeys(topics)
    last = catalogue.points[-1]
    # There are three sources. The first is the last restore point that has the topic.
    by_topic = yield from _stored_erasures(catalogue, point, wanted)
    # The second is the lists that the operator has saved outside the backup.
    additional: list[SavedErasures] = []
    if saved:
        point_state = yield from read_state(point)
        additional += _with_forks(image_of(point_state.metadata), saved)
    # The third is the last point of the previous chain, if there is one. The state of a new chain's first point is
    # fixed before its full copy is made, and the previous chain goes on adding points during that copy. The previous
    # chain's last point may therefore have newer erasures than the catalogue's last point.
    points_of_earlier_chains = [other for other in catalogue.points[:-1] if other.chain != last.chain]
    if points_of_earlier_chains and points_of_earlier_chains[-1].time_ms >= last.time_ms:
        image = image_of((yield from read_state(points_of_earlier_chains[-1])).metadata)
        additional += [
            SavedErasures(topic.topic_id, erasures_of(image, topic.name)) for topic in image.topics.values()
        ]
    for topic_id, erasures in additional:
        if erasures and topic_id in wanted:
            by_topic[topic_id] = [*by_topic.get(topic_id, ()), *erasures]
    return by_topic


def _with_forks(image: Image, saved: Sequence[SavedErasures]) -> Iterator[SavedErasures]:
    """Yield each saved list, and what the topic's forks inherit of it. Raises BackupError if it fits no topic."""
    for saved_list in saved:
        forks = descendants(image, saved_list.topic_id)
        if not forks and image.topic_by_id(saved_list.topic_id) is None:
            about = f"a list of erasures is of the topic with the id {saved_list.topic_id.hex()}"
            raise BackupError(f"{about}, and the restore point has neither it nor a fork of it: leave it out")
        yield saved_list
        yield from (SavedErasures(fork.topic_id, inherited(saved_list.erasures)) for fork in forks)


def _stored_erasures(catalogue: Catalogue, point: PointId, topics: Iterable[Uuid]) -> Script[ErasuresByTopic]:
    """Return the erasures of each of a point's topics, from the last restore point that still has the topic.

    A deleted topic's id is never used again, so the points that have a topic are consecutive.
    """
    later_points = [other for other in catalogue.points if other >= point]
    erasures_by_point: dict[int, ErasuresByTopic] = {}
    by_topic: ErasuresByTopic = {}
    for topic_id in topics:
        # A binary search among the later points. It probes the newest first, which usually has the topic.
        last_with = -1  # the index of the last point that is known to have the topic
        first_without = len(later_points)  # the index of the first point that is known to lack it
        probe = len(later_points) - 1
        while last_with + 1 < first_without:
            if probe not in erasures_by_point:
                image = image_of((yield from read_state(later_points[probe])).metadata)
                erasures_by_point[probe] = {
                    topic.topic_id: erasures_of(image, topic.name) for topic in image.topics.values()
                }
            if topic_id in erasures_by_point[probe]:
                last_with = probe
            else:
                first_without = probe
            probe = (last_with + first_without) // 2
        if erasures := erasures_by_point[last_with][topic_id]:
            by_topic[topic_id] = erasures
    return by_topic
