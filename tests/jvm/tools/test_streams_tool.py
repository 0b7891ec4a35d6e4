"""Kafka's tool for streams groups sees an application of rafka.streams."""

import rafka.testing
from rafka.streams import Application, stream
from tests.jvm.support import MARKS, tool

pytestmark = MARKS


def test_the_tool_shows_its_tasks_and_offsets(java, tmp_path):
    topology = stream("lines", "text").key_by(len).count(name="lengths").to("counts")
    with (
        rafka.testing.broker(topics={"lines": 2}) as broker,
        Application(topology, broker.bootstrap, name="app", state_dir=tmp_path),
    ):
        broker.produce("lines", "one")
        broker.wait_for("counts", timeout_s=60)
        command = ["streams.StreamsGroupCommand", "--bootstrap-server", broker.bootstrap, "--group", "app"]
        assert "ACTIVE: 0:[0,1]; 1:[0,1];" in tool(*command, "--describe", "--members")
        assert "app-lengths-repartition" in tool(*command, "--describe", "--offsets")
