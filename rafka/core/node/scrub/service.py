"""The scrub service of one node.

Readers find damage only in what they read, and nobody reads a follower's old segments. Without a scrub, such damage
would show only when that copy is the last one.
"""

from rafka.core.config.remote.store import STORE_URL
from rafka.core.config.scrub import LOG_INTERVAL, LOG_RATE, STORE_INTERVAL, STORE_PERCENT, STORE_RATE
from rafka.core.node.context import NodeContext
from rafka.core.node.scrub.logs import LogTarget
from rafka.core.node.scrub.scrubber import Scrubber
from rafka.core.types import Now


class ScrubService:
    """Scrubs a broker's logs and, if it has an object store, the objects of the partitions that it leads."""

    def __init__(self, node: NodeContext) -> None:
        number = node.settings.number
        logs = LogTarget(node)
        self.scrubbers = [
            Scrubber(node.out, node.partitions, "logs", logs, number(LOG_INTERVAL), number(LOG_RATE))
        ]
        if STORE_URL in node.settings.given:
            from rafka.core.node.scrub.objects import ObjectTarget

            objects = ObjectTarget(node, number(STORE_PERCENT))
            self.scrubbers.append(
                Scrubber(
                    node.out, node.partitions, "objects", objects, number(STORE_INTERVAL), number(STORE_RATE)
                )
            )

    def on_begin(self, now: Now) -> None:
        """Schedule the scrubs."""
        for scrubber in self.scrubbers:
            scrubber.begin(now)

    def on_end(self, _now: Now) -> None:
        """Stop all work."""
        for scrubber in self.scrubbers:
            scrubber.stop()
