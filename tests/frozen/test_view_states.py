"""Views go on from the stores that each release has filled. DuckDB judges the result."""

import json
import lzma
from collections import Counter
from random import Random

import pytest

from rafka.client.views import ViewDefinition
from rafka.sql.views.migrations import merge_store
from rafka.sql.views.planner import ViewPlanner
from rafka.streams import TestDriver
from tests.frozen.view_states import WITH_VIEWS, path_of
from tests.sql.generated_queries import comparable, deliver, once, records_of


@pytest.mark.parametrize("release", WITH_VIEWS, ids=lambda release: release.name)
def test_views_go_on_with_their_state(release):
    frozen = json.loads(lzma.decompress(path_of(release).read_bytes()))
    later = list(records_of(Random(5), 25))
    for query, stored in frozen["views"].items():
        headers = [(name, content.encode()) for name, content in stored["headers"]]
        view = ViewDefinition.decode(stored["definition"].encode(), headers)
        assert view.details.is_stored == bool(headers)
        driver = TestDriver(ViewPlanner(view.query, view.sources, None).topology(view), partitions=2)
        (stores,) = driver._stores.values()
        for _, task, name, entries in stored["stores"]:
            old_entries = [(bytes.fromhex(key), bytes.fromhex(value)) for key, value in entries.items()]
            merge_store(name, task, old_entries, stores[name])
        driver._offsets.update({(topic, partition): end for topic, partition, end in stored["offsets"]})
        driver.restart()
        deliver(driver, later)
        rows = stored["rows"] | dict(driver.read("v", "text"))
        result = Counter(comparable(row) for row in rows.values() if row)
        assert result == once(query, frozen["records"] + later), query
