"""A stream application that every release with stream processing can run.

The writer runs this file as a program, so that its classes are those of `__main__`. The check imports it.
"""

import os
import sys
from dataclasses import dataclass

from rafka.streams import Application, stream, tumbling


@dataclass(frozen=True)
class Place:
    city: str
    labels: dict


@dataclass
class Total:
    amount: int = 0


def unless_halted(visit):
    """Fail behind the repartition topic, which then has records that are committed and unread."""
    if "SHOP_HALTS" in os.environ:
        raise RuntimeError("halted")
    return visit


def add(total, visit):
    return Total(total.amount + visit["amount"])


visits = stream("visits", time=lambda visit: visit["at"])
by_city = visits.key_by(lambda visit: visit["city"]).repartition(name="cities")
by_labels = visits.key_by(lambda visit: visit["labels"]).repartition(name="labels")
counts = (
    by_labels.count(name="dicts").to("by-dict")
    + visits.key_by(lambda visit: set(visit["labels"])).count(name="sets").to("by-set")
    + visits.key_by(lambda visit: Place(visit["city"], {"a": 1})).count(name="places").to("by-place")
    + by_city.aggregate(Total, add, name="totals").to("by-city")
    + by_city.window(tumbling("1m", grace="1h")).count(name="minutes").to("by-minute")
    + visits.key_by(lambda visit: {"z": 0, "city": visit["city"]})
    .window(tumbling("1h", grace="1h"))
    .count(name="hours")
    .to("by-hour")
)
relay = (
    stream("visits", time=lambda visit: visit["at"])
    .key_by(lambda visit: visit["city"])
    .repartition(name="unread")
    .map(unless_halted)
    .window(tumbling("1h", grace="1h"))
    .count(name="relayed")
)
tagged = relay.to("relayed-tagged")
untagged = relay.to("relayed-untagged")

if __name__ == "__main__":
    name, bootstrap, *settings = sys.argv[1:]
    options = {key: int(text) if text.isdigit() else text for key, text in (s.split("=") for s in settings)}
    Application(globals()[name], bootstrap, name=name, state_dir="state", **options).run()
