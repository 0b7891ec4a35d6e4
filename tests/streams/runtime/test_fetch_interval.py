"""`fetch_interval_ms` spaces the fetches of an input, but not those that catch up with it."""

import time
from queue import SimpleQueue

import rafka.testing
from rafka.streams import Application, stream


def test_a_backlog_is_read_at_once_and_a_new_record_waits(tmp_path):
    seen, backlog = SimpleQueue(), [str(number) * 1000 for number in range(5)]
    topology = stream("in", "text").filter(seen.put).to("out")
    settings = {"fetch_interval_ms": 3_600_000, "buffer_bytes": 1000}
    with rafka.testing.broker(topics={"in": 1, "out": 1}) as broker:
        for word in backlog:
            broker.produce("in", word)
        with Application(topology, broker.bootstrap, name="app", state_dir=tmp_path, **settings):
            assert [seen.get(timeout=60) for _ in backlog] == backlog
            broker.produce("in", "new")
            time.sleep(0.3)  # a chance for the fetch that must not come
            assert seen.empty()
