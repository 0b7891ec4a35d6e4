"""Write the stores of views with joins, ranks and extremes, as each release has filled them.

    python -m tests.frozen.view_states [RELEASE...]

These views run on the release's `TestDriver`, so that many kinds of steps cost little to check.
"""

import json
import lzma
import subprocess
import sys
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from tests.frozen.archives import ARCHIVES, RELEASES, Release
from tests.frozen.write import unpack_source
from tests.sql.generated_queries import SOURCES, records_of

WITH_VIEWS = [release for release in RELEASES if release.number >= 200]
QUERIES = [
    "SELECT k, count(*), sum(n), max(d) FROM latest(a) GROUP BY k",
    "SELECT k, sum(d), min(s) FROM a GROUP BY k",
    "SELECT k, n FROM (SELECT *, rank() OVER (PARTITION BY k ORDER BY n) AS r FROM latest(a)) WHERE r <= 2",
    "SELECT k, n FROM a QUALIFY rank() OVER (PARTITION BY k ORDER BY n) <= 2",
    "SELECT DISTINCT x.s, y.n FROM latest(a) x FULL JOIN latest(b) y ON x.k = y.k LEFT JOIN b ON b.s = x.s",
]
IN_THE_RELEASE = """
import inspect, json, sys
from rafka.client.views import ViewSource
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.streams import TestDriver

queries, sources, records = json.load(sys.stdin)
sources, views = {name: ViewSource(**fields) for name, fields in sources.items()}, {}
for query in queries:
    view = definition_of("v", query, sources, 2, {}, is_view=True)
    partitions = [2] * ("partitions" in inspect.signature(ViewPlanner).parameters)
    driver = TestDriver(ViewPlanner(view.query, sources, *partitions, None).topology(view), partitions=2)
    for topic, key, value in records:
        if topic in driver._readers:
            driver.send(topic, value and json.dumps(value).encode(), key=key.encode())
    driver.restart()
    headers = [view.details.header()] if getattr(view, "details", None) else []
    views[query] = {
        "definition": view.encode().decode(),
        "headers": [[name, content.decode()] for name, content in headers],
        "stores": [
            [*task, name, {key.hex(): value.hex() for key, value in store.entries.items()}]
            for task, stores in driver._stores.items()
            for name, store in stores.items()
        ],
        "offsets": [[*place, offset] for place, offset in driver._offsets.items()],
        "rows": dict(driver.read("v", "text")),
    }
json.dump({"records": records, "views": views}, sys.stdout)
"""


def path_of(release: Release) -> Path:
    return ARCHIVES / f"{release.name}-views.json.xz"


def write(release: Release) -> None:
    sources = {name: table.as_json() for name, table in SOURCES.items()}
    order = json.dumps([QUERIES, sources, list(records_of(Random(4), 25))]).encode()
    with TemporaryDirectory(prefix="frozen-") as name:
        source = unpack_source(release, Path(name) / "source")
        states = subprocess.check_output([sys.executable, "-c", IN_THE_RELEASE], input=order, cwd=source)
    path_of(release).write_bytes(lzma.compress(states))


if __name__ == "__main__":
    for chosen in WITH_VIEWS:
        if chosen.name in sys.argv[1:] or not sys.argv[1:]:
            write(chosen)
