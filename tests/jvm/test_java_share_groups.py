"""Kafka's share consumer, and its tools on the groups and files that the consumer leaves."""

import re

from tests.jvm.support import MARKS, facts, tool
from tests.process.restartable_broker import RestartableBroker

pytestmark = MARKS


def test_the_java_share_consumer_and_kafkas_tools(
    lives: RestartableBroker, bootstrap: str, name: str
) -> None:
    assert facts(bootstrap, "sharing", name) == {
        "split": {"first polls": 21, "offsets": list(range(120))},
        "explicit": {"deliveries": "0:1 1:1 1:2 1:3 1:4 1:5 2:1 3:1 3:1", "errors": []},
        "committed": {"offsets": [0, 4]},
        "delayed": {"deliveries": "0:1 1:1 2:1 0:2 0:3"},
    }
    queue = f"{name}-split"

    def groups(*words: str) -> str:
        return tool(
            "consumer.group.ShareGroupCommand", "--bootstrap-server", bootstrap, "--group", queue, *words
        )

    assert re.search(rf"{queue} +0 +120 +0\b", groups("--describe"))
    groups("--reset-offsets", "--topic", queue, "--to-earliest", "--execute")
    assert re.search(rf"{queue} +0 +0 +120\b", groups("--describe"))
    options = f"--bootstrap-server {bootstrap} --topic {queue} --group {queue} --max-messages 120"
    options += " --formatter-property print.offset=true --formatter-property print.value=false"
    printed = tool("consumer.ConsoleShareConsumer", *options.split())
    assert sorted(map(int, re.findall(r"Offset:(\d+)", printed))) == list(range(120))
    assert re.search(rf"{queue} +0 +120 +0\b", groups("--describe"))
    assert "successful" in groups("--delete")
    for topic, decoder, field in (
        ("__share_group_state", "--share-group-state-decoder", '"deliveryCount":4'),
        ("__consumer_offsets", "--offsets-decoder", '"initializedTopics":[{'),
    ):
        files = ",".join(map(str, lives.directory.rglob(f"{topic}-*/*.log")))
        dump = tool("DumpLogSegments", "--files", files, decoder)
        assert field in dump
        assert "Error" not in dump
