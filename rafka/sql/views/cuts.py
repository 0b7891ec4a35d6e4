"""Chooses the cuts at which a view commits its input, so that each of its states is one that its source has had.

`client/cuts.py` defines a cut. A view's input has two kinds of *origins*, whose news `cut_watch.py` collects:

- A capture, of which the recent cuts are known.
- Another view, each of whose commits is a cut of its topic. The commit's label says at which cut of a capture it was.

If the changes of one capture reach a view on several ways, the view takes only those commits of the other views that
are at one and the same cut, and reads its own tables up to that cut too. Views commit at different cuts, so under
steady load there might be no such commits. The first cut of each second is therefore *shared*: all views that have
readers commit there.

Records that their topic's origin has not written are *foreign*, and may be cut anywhere. They are recognised by not
being in news that was asked for after they had arrived. Times that end in `_at` are those of the monotonic clock.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Final, NamedTuple, Protocol

from rafka.client.cuts import CutLabel
from rafka.client.offsets import TopicPartition
from rafka.streams.runtime.engine.feeds import NEVER, OFFSET, PartitionFeed
from rafka.streams.runtime.engine.undivided import InputCut

SHARED_MS: Final = 10_000
"""A view that is further behind does not stop at shared cuts."""
BEHIND_MS: Final = 60_000
"""A view that is further behind is catching up, since compaction may have removed a part of its backlog."""
UNCUT_MS: Final = 30_000
"""How long a view is taken to have no cuts. It may get some with an upgrade or a new permission."""

TopicEnds = Mapping[str, Sequence[int]]
"""An offset for each partition of some topics. A partition beyond the end of its topic's list has 0."""


class OriginCut(NamedTuple):
    """One cut of a capture, or one commit of a view."""

    ends: TopicEnds
    label: CutLabel
    known_at: int
    age_ms: int = 0
    """How old the cut was at that time."""


_NOT_RUN: Final = OriginCut({}, CutLabel({}, is_catching_up=True), NEVER)
"""Stands for the first commit of a view that has none yet."""


class OriginNews(NamedTuple):
    """What is known of one origin."""

    cuts: Sequence[OriginCut] = ()
    """The recent cuts, from the oldest to the newest."""
    written: TopicEnds = MappingProxyType({})
    """The origin's topics, each with the ends of its records. A capture's may lie beyond its newest cut."""
    complete_at: int = NEVER
    """The news includes all that the origin has committed before this time."""
    has_cuts: bool = True
    """False for a view that commits without labels, as one without state does, or whose commits are hidden."""


class NewsSource(Protocol):
    """The origins of all views of a runner."""

    def captures(self) -> Sequence[OriginNews]: ...

    def view(self, application: str) -> OriginNews:
        """Return the news of the view with this consumer group."""

    def ask(self, applications: Sequence[str], wake: Callable[[], None]) -> None:
        """Ask these views for their commits, and call `wake` once when there is any news."""


class _Choice(NamedTuple):
    """A commit for each of some views, and the cuts of each capture that agree with all of them."""

    commits: tuple[OriginCut, ...]
    candidates: Sequence[Sequence[OriginCut]]


class ViewCuts:
    """The `CutFinder` of one view. `wake` has its engine take a turn."""

    def __init__(self, news: NewsSource, now_at: Callable[[], int], wake: Callable[[], None]) -> None:
        self.writers: Mapping[str, str] = {}
        """The consumer group of the query that writes each source, if one does. The runner keeps this up to date."""
        self.has_readers = False
        """Whether other queries read the view. The runner keeps this up to date."""
        self._news = news
        self._now_at = now_at
        self._wake = wake
        self._last: InputCut | None = None
        self._opened_at = NEVER

    def next_cut(self, feeds: Sequence[PartitionFeed], opened_at: int, records: int) -> InputCut | None:
        if opened_at != self._opened_at:
            self._opened_at, self._last = opened_at, None
        writers = self.writers
        news_before = self._origins(writers)
        cut = self._choose(feeds, *news_before, records)
        is_unsettled = (
            cut is None or cut.label.is_catching_up or any(_is_held_back(feed, cut) for feed in feeds)
        )
        if is_unsettled or any(map(self._may_have_got_cuts, news_before[1].values())):
            self._news.ask(list(writers.values()), self._wake)
            if self._origins(writers) != news_before:  # it has come too early to wake the engine
                cut = self._choose(feeds, *self._origins(writers), records)
        self._last = cut or self._last
        return cut

    def _origins(self, writers: Mapping[str, str]) -> tuple[Sequence[OriginNews], dict[str, OriginNews]]:
        """Return the news of all captures, and that of the view which writes each source."""
        return self._news.captures(), {topic: self._news.view(group) for topic, group in writers.items()}

    def _may_have_got_cuts(self, view: OriginNews) -> bool:
        return not view.has_cuts and view.complete_at < self._now_at() - UNCUT_MS

    def _choose(
        self,
        feeds: Sequence[PartitionFeed],
        all_captures: Sequence[OriginNews],
        all_views: Mapping[str, OriginNews],
        records: int,
    ) -> InputCut | None:
        topics = {feed.place.topic for feed in feeds}
        # Older news may lack the cuts up to which another runner has processed the input.
        if any(news.complete_at < self._opened_at for news in all_views.values()):
            return None
        views = [
            news._replace(cuts=news.cuts or [_NOT_RUN], written={topic: news.written.get(topic, ())})
            for topic, news in all_views.items()
            if news.has_cuts
        ]
        captures = [news for news in all_captures if self._needs(news, topics, views)]
        if any(news.complete_at < self._opened_at for news in captures):
            return None

        commits = [_cuts_ahead(news, feeds) for news in views]
        choices = list(
            _agreeing(commits, captures, _Choice((), [_cuts_ahead(news, feeds) for news in captures]))
        )
        if not choices:
            return None
        choice = next(filter(self._is_at_shared_cut, reversed(choices)), choices[0])
        chosen = [*choice.commits, *(self._one_of(cuts, feeds, records) for cuts in choice.candidates)]
        return self._combined(feeds, [*views, *captures], chosen, len(views))

    @staticmethod
    def _needs(capture: OriginNews, topics: set[str], views: Sequence[OriginNews]) -> bool:
        """Return whether a view must know a capture's cuts: it reads its tables, or several views of them."""
        ways = sum(not capture.written.keys().isdisjoint(news.cuts[-1].label.sums) for news in views)
        return ways > 1 or not topics.isdisjoint(capture.written)

    def _age_ms(self, cut: OriginCut) -> int:
        return self._now_at() - cut.known_at + cut.age_ms

    def _must_stop_at(self, cut: OriginCut) -> bool:
        is_new = self._last is None or cut.known_at > self._last.known_at
        return self.has_readers and cut.label.is_shared and is_new and self._age_ms(cut) < SHARED_MS

    def _is_at_shared_cut(self, choice: _Choice) -> bool:
        return bool(choice.commits) and any(map(self._must_stop_at, choice.commits))

    def _one_of(self, cuts: Sequence[OriginCut], feeds: Sequence[PartitionFeed], records: int) -> OriginCut:
        """Return the furthest of a capture's cuts that is at most so many records ahead, or else the first."""
        chosen = cuts[0]
        for cut in cuts:
            if _distance(chosen, feeds) and _distance(cut, feeds) > records:
                break
            chosen = cut
            if self._must_stop_at(cut):
                break
        return chosen

    def _combined(
        self,
        feeds: Sequence[PartitionFeed],
        origins: Sequence[OriginNews],
        cuts: Sequence[OriginCut],
        views: int,
    ) -> InputCut:
        """Return the cut of the whole input, given one for each origin. The first `views` of these are views."""
        topics = {feed.place.topic for feed in feeds}
        ends: dict[TopicPartition, int] = {}
        sums: dict[str, int] = {}
        is_current = True
        is_catching_up = False
        for index, (news, cut) in enumerate(zip(origins, cuts, strict=True)):
            is_newest = not news.cuts or cut is news.cuts[-1]
            is_current &= is_newest or index < views
            is_catching_up |= cut.label.is_catching_up or (not is_newest and self._age_ms(cut) > BEHIND_MS)
            own_sums = {
                topic: cut.label.sums.get(topic, 0) for topic in sorted(topics.intersection(news.written))
            }
            sums |= cut.label.sums if index < views else own_sums
            for feed in feeds:
                if feed.place.topic in news.written:
                    end = _end_of(cut.ends, feed.place)
                    ends[feed.place] = max(
                        end, _foreign_end(news, feed) if is_newest else 0, ends.get(feed.place, 0)
                    )
        label = CutLabel(sums, is_catching_up, any(map(self._must_stop_at, cuts)))
        if self._last and label[:2] == self._last.label[:2]:
            label = self._last.label  # the view's rows are the same as at its last cut
        return InputCut(ends, label, max((cut.known_at for cut in cuts), default=NEVER), is_current)


def _end_of(ends: TopicEnds, partition: TopicPartition) -> int:
    offsets = ends.get(partition.topic, ())
    return offsets[partition.partition] if partition.partition < len(offsets) else 0


def _distance(cut: OriginCut, feeds: Sequence[PartitionFeed]) -> int:
    return sum(max(_end_of(cut.ends, feed.place) - feed.position, 0) for feed in feeds)


def _is_held_back(feed: PartitionFeed, cut: InputCut) -> bool:
    """Return whether a feed has records beyond a cut that the feed has reached."""
    return feed.has_records and feed.place in cut.ends and feed.peek(1)[0][OFFSET] >= cut.ends[feed.place]


def _foreign_end(news: OriginNews, feed: PartitionFeed) -> int:
    """Return the end of the foreign records at a feed's position, or 0 if it is not known to have any."""
    if not feed.has_records or feed.position < _end_of(news.written, feed.place):
        return 0
    arrival = feed.arrival(feed.peek(1)[0][OFFSET])
    return arrival.end if arrival.at < news.complete_at else 0


def _cuts_ahead(news: OriginNews, feeds: Sequence[PartitionFeed]) -> Sequence[OriginCut]:
    """Return an origin's cuts that the feeds have not passed. The newest always counts as such."""
    if not news.cuts:  # a capture that has only declared its tables
        return [OriginCut({}, CutLabel({}), NEVER)]
    own_feeds = [feed for feed in feeds if feed.place.topic in news.written]
    newest = news.cuts[-1]

    def is_passed(cut: OriginCut) -> bool:
        for feed in own_feeds:
            end = _end_of(cut.ends, feed.place)
            after_marker = end + 1 if end else 0
            if feed.position > after_marker and end != _end_of(newest.ends, feed.place):
                return True
        return False

    return news.cuts[bisect_left(news.cuts, True, key=lambda cut: not is_passed(cut)) :]


def _agreeing(
    commits: Sequence[Sequence[OriginCut]], captures: Sequence[OriginNews], choice: _Choice
) -> Iterator[_Choice]:
    """Yield the ways to extend a choice by one commit of each further view, beginning with the newest."""
    if not commits:
        yield choice
        return
    for commit in reversed(commits[0]):
        candidates = [
            _matching(cuts, news, commit.label)
            for cuts, news in zip(choice.candidates, captures, strict=True)
        ]
        if all(candidates):
            yield from _agreeing(commits[1:], captures, _Choice((*choice.commits, commit), candidates))


def _matching(cuts: Sequence[OriginCut], capture: OriginNews, label: CutLabel) -> Sequence[OriginCut]:
    """Return those of a capture's cuts at which a view with this label is up to date."""
    wanted = {(topic, total) for topic, total in label.sums.items() if topic in capture.written}
    return [cut for cut in cuts if all(cut.label.sums.get(topic, 0) == total for topic, total in wanted)]
