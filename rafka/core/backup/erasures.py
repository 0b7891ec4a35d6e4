"""Finds the erasures that a restore must apply. An erasure removes the records with certain keys from a topic.

A restore applies the newest erasures that the backup knows, not only those of its restore point. Otherwise
restoring an older point would bring erased records back.

A restore point is a consistent state of the cluster, and includes its metadata with the erasures. Points belong to
chains, each of which is a full copy followed by incremental points. The catalogue sorts them by chain first.

A fork is a topic that was created from another topic, and inherits that topic's records up to some offsets. An
erasure in the parent topic also applies to the records that its forks have inherited.

A deleted topic may have been restored since, under a new id. The erasures of such a *successor* apply too.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from rafka.core.backup.catalogue import Catalogue
from rafka.core.backup.metadata import image_of
from rafka.core.backup.names import PointId
from rafka.core.backup.points import read_state
from rafka.core.backup.reads import BackupError, DamagedBackup
from rafka.core.config.security.erasures import Erasure
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.erasures import covering_all, erasures_of, inherited
from rafka.core.metadata.topics.fork_origins import descendants
from rafka.core.metadata.topics.histories import earlier_ids
from rafka.core.metadata.topics.origins import origins_of
from rafka.core.script import Script
from rafka.core.tenant.names import visible_name
from rafka.core.types import Uuid

ErasuresByTopic = dict[Uuid, Sequence[Erasure]]


class SavedErasures(NamedTuple):
    """A topic's erasures that were saved outside the backup."""

    topic_id: Uuid
    erasures: Sequence[Erasure]
    earlier_ids: tuple[Uuid, ...] = ()
    """The ids of the topics that this topic continues, after an undelete or a failover."""

    @property
    def history(self) -> set[Uuid]:
        """All ids under which the topic's records are known."""
        return {self.topic_id, *self.earlier_ids}


def newest_erasures(
    catalogue: Catalogue, point: PointId, topics: Iterable[Uuid], saved: Sequence[SavedErasures] = ()
) -> Script[ErasuresByTopic]:
    """Return all known erasures of each of a point's topics; some may come twice. Raises BackupError."""
    wanted = dict.fromkeys(topics)
    last = catalogue.points[-1]
    # There are three sources. The first is the last restore point that has the topic, and those of its successors.
    by_topic, points_after_deletion = yield from _stored_erasures(catalogue, point, wanted)
    additional: list[SavedErasures] = []
    if saved or points_after_deletion:
        old = image_of((yield from read_state(point)).metadata)
        successors = yield from _successors(old, points_after_deletion)
        # The second is the lists that the operator has saved outside the backup.
        predecessors = {successor.topic_id: successor.earlier_ids for successor in successors}
        resolved = [
            entry._replace(earlier_ids=entry.earlier_ids or predecessors.get(entry.topic_id, ()))
            for entry in saved
        ]
        additional += _with_forks(old, [*successors, *resolved])
    # The third is the last point of the previous chain, if there is one. The state of a new chain's first point is
    # fixed before its full copy is made, and the previous chain goes on adding points during that copy. The previous
    # chain's last point may therefore have newer erasures than the catalogue's last point.
    points_of_earlier_chains = [other for other in catalogue.points[:-1] if other.chain != last.chain]
    if points_of_earlier_chains and points_of_earlier_chains[-1].time_ms >= last.time_ms:
        image = image_of((yield from read_state(points_of_earlier_chains[-1])).metadata)
        additional += [
            SavedErasures(topic.topic_id, erasures_of(image, topic.name)) for topic in image.topics.values()
        ]
    for topic_id, erasures, _ in additional:
        if erasures and topic_id in wanted:
            by_topic[topic_id] = [*by_topic.get(topic_id, ()), *erasures]
    return by_topic


def _successors(old: Image, later_points: Sequence[PointId]) -> Script[list[SavedErasures]]:
    """Return the erasures of the topics that have taken the place of deleted topics of the image `old`.

    Every later point is read, because a successor may have been deleted again at any time. Each point repeats a
    topic's earlier erasures, so a damaged point is skipped, unless it may be the last one that has a successor.
    """
    successors: dict[Uuid, SavedErasures] = {}
    previous_metadata: list[bytes] = []
    present: set[Uuid] = set()
    damage: DamagedBackup | None = None
    for later_point in later_points:
        try:
            metadata = (yield from read_state(later_point)).metadata
        except DamagedBackup as error:
            damage = error
            continue
        preceding_damage, damage = damage, None
        if metadata == previous_metadata:
            continue
        previous_metadata = metadata
        image = image_of(metadata)
        if preceding_damage and present.intersection(successors).difference(image.topics_by_id):
            raise preceding_damage
        present = set(image.topics_by_id)
        deleted = [topic for topic in old.topics.values() if topic.topic_id not in image.topics_by_id]
        for topic in image.topics.values():
            if topic.topic_id in old.topics_by_id:
                continue
            history = set(earlier_ids(image, topic.name))
            is_restored_in_place = visible_name(topic.name) in origins_of(image, topic.name)
            erasures = erasures_of(image, topic.name)
            for former in deleted:
                if history.intersection((former.topic_id, *earlier_ids(old, former.name))):
                    successors[topic.topic_id] = SavedErasures(topic.topic_id, erasures, (former.topic_id,))
                elif is_restored_in_place and former.name == topic.name:
                    # A restore at new offsets also begins the leader epochs again.
                    lifted = covering_all(erasures, former)
                    successors[topic.topic_id] = SavedErasures(topic.topic_id, lifted, (former.topic_id,))
    return list(successors.values())


def _with_forks(image: Image, saved: Sequence[SavedErasures]) -> Iterator[SavedErasures]:
    """Yield each list under its topic's id in an image, and what the forks inherit. Raises BackupError."""
    for saved_list in saved:
        topic_id = _id_in(image, saved_list)
        yield SavedErasures(topic_id, saved_list.erasures)
        for fork in descendants(image, topic_id):
            yield SavedErasures(fork.topic_id, inherited(saved_list.erasures))


def _id_in(image: Image, saved: SavedErasures) -> Uuid:
    """Return the id by which an image knows the topic of a list. Raises BackupError if the list fits no topic."""
    for topic_id in (saved.topic_id, *reversed(saved.earlier_ids)):
        if topic_id in image.topics_by_id or descendants(image, topic_id):
            return topic_id
    for topic in image.topics.values():
        if saved.history.intersection(earlier_ids(image, topic.name)):
            return topic.topic_id
    about = f"a list of erasures is of the topic with the id {saved.topic_id.hex()}"
    raise BackupError(f"{about}, and the restore point has neither it nor a fork of it: leave it out")


def _stored_erasures(
    catalogue: Catalogue, point: PointId, topics: Iterable[Uuid]
) -> Script[tuple[ErasuresByTopic, list[PointId]]]:
    """Return the erasures of each of a point's topics, from the last restore point that still has the topic.

    Also return the points that lack one of the topics.
    A deleted topic's id is never used again, so the points that have a topic are consecutive.
    """
    later_points = [other for other in catalogue.points if other >= point]
    erasures_by_point: dict[int, ErasuresByTopic] = {}
    by_topic: ErasuresByTopic = {}
    first_deletion = len(later_points)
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
        first_deletion = min(first_deletion, first_without)
    return by_topic, later_points[first_deletion:]
