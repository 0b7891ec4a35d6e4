"""A transaction without output may wait, and one with output does not."""

import time
from queue import SimpleQueue

import rafka.testing
from rafka.streams import Application, stream


def test_changes_of_state_wait_for_the_next_output(tmp_path):
    seen = SimpleQueue()

    def note(key, word, context):
        context.state[word] = True
        seen.put(word)
        if word != "silent":
            yield key, word

    topology = stream("in", "text").process(note).to("out")
    settings = {"commit_interval_ms": 1, "state_commit_delay_ms": 3_600_000}
    with (
        rafka.testing.broker(topics={"in": 1, "out": 1}) as broker,
        Application(topology, broker.bootstrap, name="app", state_dir=tmp_path, **settings),
    ):
        broker.produce("in", "first", key="k")
        broker.wait_for_commit("app", "in", timeout_s=60)
        broker.produce("in", "silent", key="k")
        assert [seen.get(timeout=60) for _ in range(2)] == ["first", "silent"]
        time.sleep(0.3)  # a chance for the commit that must not come
        assert broker.committed("app") == {("in", 0): 1}
        broker.produce("in", "last", key="k")
        broker.wait_for_commit("app", "in", timeout_s=60)
