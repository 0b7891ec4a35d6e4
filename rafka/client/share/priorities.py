"""Lets a worker prefer some of its topics, although a broker serves their partitions in turn.

After a job of an urgent topic, the worker returns the jobs of the other topics until the urgent one has had another
turn. A returned job keeps its place and its deliveries.
"""

from collections.abc import Sequence
from typing import Final

URGENT_JOBS_MAX: Final = 10
"""For this many more urgent jobs, one job of a topic is taken all the same, so that no topic starves."""
_OVERTAKEN_MAX: Final = 10 * URGENT_JOBS_MAX
_TURNS_MAX: Final = 16


class TopicPriorities:
    """What one worker has recently fetched from its topics, the most urgent of which is the first."""

    def __init__(self, topics: Sequence[str]) -> None:
        self._topics = topics
        self._overtaken = dict.fromkeys(topics, 0)
        """For each topic, the number of more urgent jobs that its own have not made up for."""
        self._fetches = 0
        self._yields_until = dict.fromkeys(topics, 0)
        """For each topic, the first fetch whose jobs need not wait for more urgent ones."""
        self._last_topic = ""
        self._mixed_until = 0

    @property
    def are_mixed(self) -> bool:
        """Whether the last fetches had jobs of several topics. Those can take turns only in small fetches."""
        return self._fetches < self._mixed_until

    def defers(self, topic: str, partitions: int) -> bool:
        """Return whether a job that has just been fetched should be returned. The worker reads `partitions` in all."""
        if self._last_topic not in ("", topic):
            self._mixed_until = self._fetches + _TURNS_MAX
        self._last_topic = topic
        less_urgent = self._topics[self._topics.index(topic) + 1 :]
        for other in less_urgent:
            self._yields_until[other] = self._fetches + min(partitions, _TURNS_MAX)
        if self._fetches < self._yields_until[topic]:
            if self._overtaken[topic] < URGENT_JOBS_MAX:
                return True
            self._overtaken[topic] -= URGENT_JOBS_MAX
        for other in less_urgent:
            self._overtaken[other] = min(self._overtaken[other] + 1, _OVERTAKEN_MAX)
        return False

    def end_fetch(self) -> None:
        self._fetches += 1
