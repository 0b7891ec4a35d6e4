"""Which topics have changed since a version of the metadata. A version is an offset of the metadata log."""

from itertools import takewhile
from typing import Final, Protocol

import attrs

from rafka.core.metadata.image import Image

DELETED_MAX: Final = 10_000


class JournalFollower(Protocol):
    """A standing LIST."""

    def topics_changed(self) -> None:
        """Send the changes in a later turn."""


@attrs.define(eq=False, repr=False)
class TopicJournal:
    """The journal of one node. version: that of the latest change, or -1 before the node has any."""

    version: int = -1
    followers: dict[JournalFollower, None] = attrs.field(factory=dict)
    _known_from: int = -1
    _changed_at: dict[str, int] = attrs.field(factory=dict)
    """By stored name, the latest last. A node may see a change at a later version than another, never at an earlier."""

    def observe(self, image: Image) -> None:
        """Note the image's changes."""
        if self.version < 0:
            self._known_from = image.offset
        self.version, changes = image.offset, image.changes
        changed = [topic for topic, _ in (*changes.created, *changes.led)] + changes.deleted
        for name in dict.fromkeys([topic.name for topic in changed]):
            self._changed_at.pop(name, None)
            self._changed_at[name] = self.version
        while len(self._changed_at) > len(image.topics) + DELETED_MAX:
            self._known_from = self._changed_at.pop(next(iter(self._changed_at)))
        if changed or changes.brokers:
            for follower in self.followers:
                follower.topics_changed()

    def since(self, version: int) -> list[str] | None:
        """Return the stored names of the topics that have changed after a version; None if that is unknown."""
        if not 0 <= self._known_from <= version:
            return None
        changed_at = self._changed_at
        return list(takewhile(lambda name: changed_at[name] > version, reversed(changed_at)))
