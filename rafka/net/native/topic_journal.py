"""Remembers which topics and partitions have changed, so that the LIST command can send only the changes.

A "version" is an offset of the metadata log. This is unrelated to the journal of the storage layer.
"""

from itertools import islice
from typing import Final, Protocol

from rafka.core.metadata.image import Image
from rafka.core.shape import field, mutable
from rafka.core.types import Now

CHANGES_MAX: Final = 10_000
"""The journal keeps this many changes, plus one for each topic."""
WHOLE: Final = -1
"""In place of a partition: the topic was created or deleted, or has grown."""


class JournalFollower(Protocol):
    """A standing LIST."""

    def topics_changed(self) -> None:
        """Send the changes in a later turn."""


@mutable(repr=False)
class TopicJournal:
    """The recent changes of topics and partition leaders, as one node has seen them."""

    image: Image
    version: int = -1
    """The version of the latest change, or -1 before the node has seen any."""
    followers: dict[JournalFollower, None] = field(factory=dict)
    _known_from: int = -1
    """The oldest version after which all changes are still known."""
    _changed_at: dict[tuple[str, int], int] = field(factory=dict)
    """The version of the last change of each topic's stored name and partition (or WHOLE), oldest first.

    A node may see a change at a later version than another node, but never at an earlier one.
    """

    def on_metadata(self, _topics: list[str], _now: Now) -> None:
        """Note the image's changes."""
        image = self.image
        if self.version < 0:
            self._known_from = image.offset
        elif not image.changes.affects_partitions:
            return
        self.version, changes = image.offset, image.changes
        # `changes.led` has the existing partitions whose leader, replicas or ISR have changed.
        changed = [(topic.name, number) for topic, number in changes.led]
        changed += [(topic.name, WHOLE) for topic, _ in changes.created]
        changed += [(topic.name, WHOLE) for topic in changes.deleted]
        for key in dict.fromkeys(changed):
            self._changed_at.pop(key, None)
            self._changed_at[key] = self.version
        surplus = len(self._changed_at) - len(image.topics) - CHANGES_MAX
        for key in list(islice(self._changed_at, max(surplus, 0))):
            self._known_from = self._changed_at.pop(key)
        if changed or changes.brokers:
            for follower in self.followers:
                follower.topics_changed()

    def since(self, version: int) -> dict[str, list[int]] | None:
        """Return the changed partitions or WHOLE, by stored name; None if the version is not known."""
        if not 0 <= self._known_from <= version:
            return None
        changes: dict[str, list[int]] = {}
        for (name, number), changed_at in reversed(self._changed_at.items()):
            if changed_at <= version:
                break
            changes.setdefault(name, []).append(number)
        return changes
