"""An application of rafka.streams is a streams group to Kafka's tool, and to Kafka's broker."""

import pytest

import rafka.testing
from rafka.client import Admin, Producer
from rafka.streams import Application, stream
from tests.cli.process import until
from tests.jvm.apache import kafka
from tests.jvm.support import MARKS, tool

pytestmark = MARKS
LENGTHS = stream("lines", "text").key_by(len).count(name="lengths").to("counts")


def test_the_tool_shows_its_tasks_and_offsets(java, tmp_path):
    with (
        rafka.testing.broker(topics={"lines": 2}) as broker,
        Application(LENGTHS, broker.bootstrap, name="app", state_dir=tmp_path),
    ):
        broker.produce("lines", "one")
        broker.wait_for("counts", timeout_s=60)
        command = ["streams.StreamsGroupCommand", "--bootstrap-server", broker.bootstrap, "--group", "app"]
        assert "ACTIVE: 0:[0,1]; 1:[0,1];" in tool(*command, "--describe", "--members")
        assert "app-lengths-repartition" in tool(*command, "--describe", "--offsets")


def counts(app):
    return [row.value for row in app.query("lengths", 3, timeout_s=120)]


@pytest.mark.long
def test_it_counts_and_restores_on_apache_kafka(java, tmp_path):
    settings = "transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=1\n"
    with kafka(tmp_path, settings=settings) as bootstrap, Admin(bootstrap) as admin:
        admin.create_topic("lines", partitions=2)
        for count in (1, 2):
            with Producer(bootstrap) as producer:
                producer.send("lines", b"one")
            with Application(LENGTHS, bootstrap, name="app", state_dir=tmp_path / str(count)) as app:
                until(lambda count=count: counts(app) == [count], "the count")
