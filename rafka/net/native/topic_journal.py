"""Which topics and partitions have changed since a version, which is an offset of the metadata log."""

from itertools import islice
from typing import Final, Protocol

from rafka.core.metadata.image import Image
from rafka.core.shape import field, mutable
from rafka.core.types import Now

CHANGES_MAX: Final = 10_000
"""The journal keeps so many, and one more for each topic."""
WHOLE: Final = -1
"""In place of a partition: the topic was created or deleted, or has grown."""


class JournalFollower(Protocol):
    """A standing LIST."""

    def topics_changed(self) -> None:
        """Send the changes in a later turn."""


@mutable(repr=False)
class TopicJournal:
    """The journal of one node. version: that of the latest change, or -1 before the node has any."""

    image: Image
    version: int = -1
    followers: dict[JournalFollower, None] = field(factory=dict)
    _known_from: int = -1
    _changed_at: dict[tuple[str, int], int] = field(factory=dict)
    """By stored name and partition or WHOLE, the latest last.

    A node may see a change at a later version than another, never at an earlier.
    """

    def on_metadata(self, _topics: list[str], _now: Now) -> None:
        """Note the image's changes."""
        image = self.image
        if self.version < 0:
            self._known_from = image.offset
        elif not image.changes.affects_partitions:
            return
        self.version, changes = image.offset, image.changes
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
        found: dict[str, list[int]] = {}
        for (name, number), changed_at in reversed(self._changed_at.items()):
            if changed_at <= version:
                break
            found.setdefault(name, []).append(number)
        return found
