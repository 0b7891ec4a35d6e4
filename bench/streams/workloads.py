"""The inputs of the benchmark, as records of key, JSON and time, and the results that each must lead to."""

import json
from collections import Counter, defaultdict
from itertools import accumulate
from random import Random

MINUTE_MS = 60_000


class Words:
    """Lines of four words out of 10,000, whose frequencies follow Zipf's law."""

    name = "words"
    faust_topics = ("bench-words-repartition", "bench-counts-changelog")

    def __init__(self, count, began_ms):
        vocabulary = [b"word%d" % number for number in range(10_000)]
        weights = list(accumulate(1 / rank for rank in range(1, len(vocabulary) + 1)))
        self._words = Random(1).choices(vocabulary, cum_weights=weights, k=4 * count)
        self.records = [
            (
                None,
                b'{"id": %d, "text": "%b"}' % (at, b" ".join(self._words[4 * at : 4 * at + 4])),
                began_ms + at,
            )
            for at in range(count)
        ]

    def results(self, count):
        """Return each key's results, in order, after the first `count` records."""
        counts = Counter(self._words[: 4 * count])
        numbers = [b"%d" % (at + 1) for at in range(max(counts.values()))]
        return {word: numbers[:total] for word, total in counts.items()}


class Readings:
    """Readings of 1,000 sensors, one each millisecond."""

    name = "windows"
    faust_topics = ("bench-sums-changelog",)

    def __init__(self, count, began_ms):
        chance = Random(1)
        sensors = chance.choices([b"sensor%d" % number for number in range(1000)], k=count)
        self._values = chance.choices(range(100), k=count)
        self.records = [
            (sensor, b'{"id": %d, "sensor": "%b", "value": %d}' % (at, sensor, value), began_ms + at)
            for at, (sensor, value) in enumerate(zip(sensors, self._values, strict=True))
        ]

    def results(self, count):
        sums, results = Counter(), defaultdict(list)
        for (sensor, _, time), value in zip(self.records[:count], self._values, strict=False):
            window = sensor, time // MINUTE_MS
            sums[window] += value
            results[sensor].append(b"%d" % sums[window])
        return results


WORKLOADS = {one.name: one for one in (Words, Readings)}


def wrong_keys(output, expected, *, only_last):
    """Return the number of keys whose results differ. output: lists of rows; only_last: ignore all earlier results."""
    written, found = defaultdict(list), defaultdict(list)
    for rows in output:
        for row in rows:
            written[row[0]].append(row[1])
    for key, values in written.items():  # Rafka's keys name their windows, which come in order
        found[json.loads(key)["key"].encode() if key[:1] == b"{" else key] += values
    part = slice(-1 if only_last else 0, None)
    return sum(found.get(key, [])[part] != expected.get(key, [])[part] for key in {*found, *expected})
