"""Kafka's Java consumer and tools with group.protocol=consumer."""

import json
import re
from contextlib import closing

import pytest

from tests.clients.support import create, producer_of, send, until
from tests.core.coordinator.group.consumer.members import RawMember
from tests.core.coordinator.group.streams.thread import StreamThread
from tests.jvm.differential.harness import Wire
from tests.jvm.support import MARKS, facts, tool

pytestmark = MARKS


@pytest.mark.long
def test_java_consumers_change_their_protocol_and_read_each_record_once(bootstrap, name):
    migration = {
        "types": ["Classic"] * 2 + ["Consumer"] * 3 + ["Classic"],
        "read": 24,
        "distinct": 24,
        "overlaps": 0,
    }
    assert facts(bootstrap, "consumer-protocol", f"{name}-") == {
        "RangeAssignor": migration,
        "CooperativeStickyAssignor": migration,
        "static": {"twin": "UnreleasedInstanceIdException", "epochs": [2, 2]},
        "pattern": {"assigned": 2, "invalid": "InvalidRegularExpression"},
    }


@pytest.mark.long
def test_kafkas_tools_consume_describe_delete_and_dump(lives, bootstrap, name):
    send(producer_of(bootstrap), create(bootstrap, name), [b"x"] * 5)
    options = f"--bootstrap-server {bootstrap} --topic {name} --group-id {name} --group-protocol consumer"
    events = map(json.loads, tool("VerifiableConsumer", *options.split(), "--max-messages", "5").splitlines())
    commits = [one for one in events if one["name"] == "offsets_committed" and one["offsets"]]
    assert (commits[-1]["success"], commits[-1]["offsets"][0]["offset"]) == (True, 5)

    groups = "consumer.group.ConsumerGroupCommand", "--bootstrap-server", bootstrap, "--group", name
    with closing(Wire(bootstrap)) as wire:
        member = RawMember(wire.ask, name, [], "me")
        until(
            lambda: member.beat(subscribed_topic_regex=name) and member.owned, "the member has the partition"
        )
        assert re.search(rf"{name} +0 +5 +5 +0 +me ", tool(*groups, "--describe"))
        epoch = member.beat().member_epoch
        members = tool(*groups, "--describe", "--members", "--verbose")
        assert re.search(rf" me .* {epoch} +{name}:0 +{epoch} +{name}:0", members)
        member.beat(member_epoch=-1)
        application = create(bootstrap, f"{name}-app")
        wire.find_coordinator(application)
        thread = StreamThread(wire, application, "thread")
        until(lambda: thread.beat() and thread.tasks, "the thread has its task")
        thread.beat(member_epoch=-1)
    assert tool(*groups, "--group", application, "--delete").count("was successful") == 1

    files = ",".join(map(str, lives.directory.rglob("__consumer_offsets-*/*.log")))
    dump = tool("DumpLogSegments", "--files", files, "--offsets-decoder")
    for payload in (r"\{", "<DELETE>"):
        for group, expected in ((name, {3, 5, 6, 7, 8, 16}), (application, {17, 19, 20, 21, 22, 23})):
            line = rf'key: \{{"type":"(\d+)","data":\{{"groupId":"{group}".* payload: {payload}'
            assert set(map(int, re.findall(line, dump))) == expected
