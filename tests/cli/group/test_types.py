"""`rafka group` and `rafka consume --share` with consumer, share and streams groups."""

import uuid

import pytest

from rafka.cli.network.coordinator import CoordinatorConnection
from rafka.cli.network.pool import ConnectionPool
from rafka.client import Consumer, ShareConsumer
from rafka.core.api.streams_group_heartbeat_request import StreamsGroupHeartbeatRequest, Subtopology, Topology
from rafka.core.api.streams_group_heartbeat_response import StreamsGroupHeartbeatResponse
from tests.client.interfaces import take, until


@pytest.fixture
def name(cli):
    name = f"client-{uuid.uuid4().hex[:12]}"
    cli(f"topic create {name} -p 1")
    cli(f"produce {name} a b c")
    return name


def check_active(cli, name, kind):
    assert name in [one["group"] for one in cli.json(f"group list --type {kind}")]
    assert name not in cli("group list --type classic").stdout
    found = cli.json(f"group describe {name}")
    assert (found["type"], found["members"][0]["assignment"]) == (kind, {name: [0]})
    text = cli(f"group describe {name}").stdout
    assert found["members"][0]["member_id"] in text
    joins = [row["member_id"] for row in found["rebalances"] if row["reason"] == "a new member joined"]
    assert joins[-1] == found["members"][0]["member_id"]
    assert ": a new member joined; client " in text
    assert "1 active member" in cli(f"group reset-offsets {name} --to-earliest", 1).stderr
    assert "active members" in cli(f"group delete {name}", 1).stderr


def check_empty(cli, name):
    cli(f"group reset-offsets {name} -t {name} --to-offset 1 --execute")
    (row,) = cli.json(f"group describe {name}")["partitions"]
    assert (row["committed"], row["end"], row["lag"]) == (1, 3, 2)
    cli(f"group delete {name}")
    assert "there is no group" in cli(f"group describe {name}", 1).stderr


def test_a_consumer_group(cli, name):
    with Consumer(
        cli.bootstrap, name, group_id=name, group_protocol="consumer", auto_offset_reset="earliest"
    ) as one:
        take(one, 3)
        check_active(cli, name, "consumer")
    check_empty(cli, name)


def test_a_share_group(cli, name):
    cli(f"group config {name} --set share.auto.offset.reset=earliest")
    until(lambda: cli.rows(f"group config {name}")[1] == ["share.auto.offset.reset", "earliest", "group"])
    assert cli(f"consume {name} --share {name} -n 1 --ack release").stdout == "a\n"
    assert cli.json(f"consume {name} --share {name} -n 1")["delivery_count"] == 2
    assert cli(f"consume {name} --share {name} -n 2").stdout == "b\nc\n"
    assert "another type" in cli(f"consume {name} --group {name} -e", 1).stderr
    assert cli(f"consume {name} --share {name} --timeout 0").stdout == ""
    with ShareConsumer(cli.bootstrap, name, group_id=name) as member:
        until(member.assignment)
        check_active(cli, name, "share")
    check_empty(cli, name)


def test_a_streams_group(cli, name):
    cli(f"group config {name} --set streams.initial.rebalance.delay.ms=0")
    with ConnectionPool(cli.bootstrap, []) as cluster:

        def beat(**fields):
            request = StreamsGroupHeartbeatRequest(group_id=name, member_id="thread-1", **fields)
            answer = CoordinatorConnection(cluster, name).ask(
                request, StreamsGroupHeartbeatResponse, lambda one: one.error_code
            )
            assert not answer.error_code, answer.error_message
            return answer

        topology = Topology(subtopologies=[Subtopology(subtopology_id="0", source_topics=[name])])
        tasks = {"active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
        until(
            lambda: beat(topology=topology, process_id="p", rebalance_timeout_ms=60_000, **tasks).active_tasks
        )
        check_active(cli, name, "streams")
        beat(member_epoch=-1)
    check_empty(cli, name)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("--share g --from-beginning", "share.auto.offset.reset=earliest"),
        ("--share g --isolation read_committed", "share.isolation.level"),
        ("--share g --to-end", "--timeout"),
        ("--share g --grep a", "the group chooses"),
        ("--ack reject", "--share"),
    ],
)
def test_options_that_a_share_group_cannot_honour_are_refused(cli, options, text):
    assert text in cli(f"consume t {options}", 2).stderr
