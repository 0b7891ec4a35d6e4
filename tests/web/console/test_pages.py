"""The pages of the cluster, topics, groups, transactions and services."""

import json
import re
import time
from contextlib import suppress
from unittest.mock import AsyncMock, Mock

import pytest
from anyio import to_process

import rafka.testing
from rafka.cli.network.coordinator import CoordinatorConnection
from rafka.cli.network.pool import ConnectionPool
from rafka.client import Admin, ClientError, Consumer, Producer
from rafka.client.reports.pipelines import STATUS_TOPIC, ConnectorStatus
from rafka.core.api.streams_group_heartbeat_request import StreamsGroupHeartbeatRequest, Subtopology, Topology
from rafka.core.api.streams_group_heartbeat_response import StreamsGroupHeartbeatResponse
from rafka.core.config.resource_types import GROUP
from rafka.serdes.schemas.client import RegistryClient
from rafka.serdes.schemas.errors import RegistryCode, RegistryError
from rafka.web.clients import ClusterAccess
from rafka.web.console.rate_history import RateHistory, TopicTotals
from rafka.web.registry.app import registry_app
from tests.cli.command import in_process
from tests.cli.process import until
from tests.web.console.support import MARKUP, commit, connect_app, console_of
from tests.web.support import served


def test_the_life_of_a_topic(broker, console):
    page = console.go("/topics").press(
        "Create", name="life", partitions="2", settings="retention.ms = 3600000\r\n"
    )
    assert "Created the topic life" in page.text
    assert "already exists" in console.go("/topics").press("Create", name="life").text
    broker.produce("life", "a", "b", "c")
    page = page.click("Partitions").press("Continue", count="3").press("Add partitions")
    assert [row[5] for row in page.rows] == ["2", "1", "0"]
    assert "Records in 24 hours 3" in page.text

    settings = page.click("Settings")
    name, value, source = settings.rows[0]
    assert name.startswith("retention.ms")
    assert name.endswith(".")
    assert value.startswith("3600000 (60 min)")
    assert source.startswith("topic instead of")
    assert settings.press("Change", value="soon").status == 400
    assert settings.press("Change", value="7200000").press("Change setting").rows[0][1].startswith("7200000")
    assert "Reset" not in settings.press("Reset", reset="yes").press("Change setting").forms

    question = settings.press("Delete records")
    assert "deletes 3 records" in question.text
    broker.produce("life", "later")
    assert question.press("Delete records").values == ["later"]

    question = settings.press("Delete topic")
    assert "life" not in question.press("Delete topic").links
    assert console.go("/topics/life").status == 404
    broker.produce("life", "another topic of that name")
    assert question.press("Delete topic").status == 409


def test_topics_are_listed_a_page_at_a_time(broker, console):
    with Admin(broker.bootstrap) as admin:
        for number in range(52):
            admin.create_topic(f"many-{number:02}")
    page = console.go("/topics", q="MANY")
    assert len(page.rows) == 50
    assert [row[0] for row in page.click("Next").rows] == ["many-50", "many-51"]
    assert MARKUP in console.go("/topics", q=MARKUP).text


@pytest.mark.parametrize("name", [MARKUP, "..", "a/b?c#d %2F+"], ids=range(3))
def test_a_reset_shows_its_effect_and_then_has_exactly_that(broker, console, topic, name):
    broker.produce(topic, *"abcde", partition=0, timestamp=int(time.time() - 3 * 86_400) * 1000)
    commit(broker, name, {(topic, 0): 2})
    assert [name, "3", "3 days", "Empty"] in [row[:4] for row in console.go("/groups").rows]
    page = console.go("/groups").click(name)
    assert page.click(f"{topic}-0").values == ["c", "d", "e"]
    assert page.press("Preview", to="shift", position="-9").rows == [[topic, "0", "2", "0", "reads 2 again"]]
    assert page.press("Preview", to="datetime", position="4d", topic=topic).values == [
        "reads 2 again",
        "starts here",
    ]
    question = page.press("Preview", to="latest")
    assert "skip 3 records" in question.text
    assert broker.committed(name) == {(topic, 0): 2}
    broker.produce(topic, "later", partition=0)
    question.press("Reset offsets")
    assert broker.committed(name) == {(topic, 0): 5}
    assert name not in page.press("Delete group").press("Delete group").links


def test_a_topic_names_its_groups_on_a_page_and_before_it_is_deleted(broker, console, topic):
    broker.produce(topic, "a", "b", "c", partition=0)
    broker.produce("beside", "a")
    commit(broker, "both", {(topic, 0): 1, ("beside", 0): 0})
    commit(broker, "other", {("beside", 0): 0})
    page = console.go(f"/topics/{topic}/groups")
    assert [row[:2] for row in page.rows] == [["both", "2"]]
    assert "It is read by group both." in page.click("Settings").press("Delete topic").text


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_group_with_members_is_shown_and_not_reset(broker, console, topic, protocol):
    broker.produce(topic, "a")
    options = {"group_protocol": protocol, "client_id": MARKUP, "auto_offset_reset": "earliest"}
    with Consumer(broker.bootstrap, topic, group_id=protocol, **options) as consumer:
        next(iter(consumer))
        page = console.go("/group", id=protocol)
        assert f"Type {protocol.capitalize()}" in page.text
        member, rebalance = page.rows[-2:]
        assert member[0] == MARKUP
        assert rebalance[2].startswith("a new member joined")
        assert rebalance[3] == MARKUP
        assert "has 1 active member" in page.press("Preview").text


def test_a_streams_group_shows_the_inputs_of_its_tasks(broker, console, topic):
    with Admin(broker.bootstrap) as admin:
        admin.alter_configs("app", {"streams.initial.rebalance.delay.ms": "0"}, GROUP)
    topology = Topology(subtopologies=[Subtopology(subtopology_id="0", source_topics=[topic])])
    tasks = {"active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
    join = StreamsGroupHeartbeatRequest(
        group_id="app", member_id="m", topology=topology, process_id="p", rebalance_timeout_ms=60_000, **tasks
    )
    with ConnectionPool(broker.bootstrap, []) as cluster:
        ask = CoordinatorConnection(cluster, "app").ask
        until(
            lambda: ask(join, StreamsGroupHeartbeatResponse, lambda one: one.error_code).active_tasks,
            "the member has tasks",
        )
    page = console.go("/groups").click("app")
    assert "Type Streams" in page.text
    member, rebalance = page.rows[-2:]
    assert (member[-1], rebalance[2]) == (f"{topic}-0, {topic}-1", "a new member joined")


def test_a_partition_without_a_leader_does_not_hide_the_others():
    with (
        rafka.testing.cluster(settings={"offsets.topic.num.partitions": 1}) as cluster,
        console_of(cluster) as console,
    ):
        cluster.create_topic("dlq", 2, replication_factor=1)
        cluster.produce("dlq", "a", "b", partition=1)
        commit(cluster, "g", {("dlq", 0): 0, ("dlq", 1): 0})
        cluster.leader("dlq").stop()
        for path, text in (
            ("/group?id=g", "without a leader: dlq-0. State Empty Lag ≥ 2 Oldest unread –"),
            ("/groups", "g ≥ 2 –"),
            ("/dead-letters/dlq", "dlq-0: the partition has no leader now Time"),
        ):
            until(lambda path=path, text=text: text in console.go(path).text, f"{path} shows the rest")


def test_a_mirror_shows_its_lag_and_its_problem(broker, console):
    with rafka.testing.broker(topics={"abroad": 1}) as source:
        assert not in_process(
            "mirror", "create", "m", "--from", source.bootstrap, "-b", broker.bootstrap
        ).returncode
        until(
            lambda: [row[:4] for row in console.go("/mirrors").rows] == [["m", "abroad", "mirroring", "0"]],
            "no lag",
        )
        source.delete_topic("abroad")
        until(lambda: "the source has deleted abroad" in console.go("/mirrors").text, "the problem is shown")
        assert not in_process("mirror", "delete", "m", "--with-topics", "-b", broker.bootstrap).returncode


def test_a_tiered_topic_shows_its_objects_and_the_failure_of_the_store(tmp_path):
    store = tmp_path / "store"
    store.mkdir()
    settings = {"remote.storage.url": str(store), "remote.log.manager.task.interval.ms": "50"}
    with rafka.testing.broker(settings=settings) as broker, console_of(broker) as console:

        def rafka_says(*words, **more):
            done = in_process(*words, "-b", broker.bootstrap, **more)
            assert not done.returncode, done.stderr
            return done.stdout

        rafka_says("topic", "create", "old", "-c", "remote.storage.enable=true", "-c", "local.retention.ms=1")
        rafka_says("produce", "old", input="a\n")
        until(lambda: [row[::3] for row in console.go("/store").rows] == [["old", "1"]], "an object is shown")
        assert "The backup is off." in console.go("/store").text
        rafka_says("backup", "enable")
        until(lambda: "Backup: the last restore point is" in console.go("/store").text, "its age is shown")
        store.rename(tmp_path / "away")
        rafka_says("produce", "old", input="b\n")
        until(
            lambda: "is no directory: create or mount it" in console.go("/store").text, "the reason is shown"
        )
        assert "object store, topic old: partition 0: uploads fail" in rafka_says("health")


def test_an_open_transaction_is_aborted(broker, console, topic):
    with (
        pytest.raises(ClientError),
        Producer(broker.bootstrap, transactional_id=MARKUP) as producer,
        producer.transaction(),
    ):
        producer.send(topic, b"undone", partition=0)
        question = console.go("/transactions").press("Abort")
        assert question.rows == [[topic, "0"]]
        assert question.press("Abort transaction").status == 200
    assert console.go(f"/topics/{topic}").values == ["undone"]
    assert console.go(f"/topics/{topic}", committed="on").values == []
    assert "No transaction hangs" in console.go("/transactions").click("Find hanging transactions").text


def test_records_of_aborted_and_open_transactions_are_marked(broker, console, topic):
    def write(producer, value, *, is_aborted):
        with suppress(KeyError), producer.transaction():
            producer.send(topic, value, partition=0)
            if is_aborted:
                raise KeyError

    with (
        Producer(broker.bootstrap, transactional_id="quick") as quick,
        Producer(broker.bootstrap, transactional_id="slow") as slow,
    ):
        write(quick, b"early undone", is_aborted=True)
        write(quick, b"early done", is_aborted=False)
        with slow.transaction():
            slow.send(topic, b"waiting", partition=0)
            write(quick, b"late undone", is_aborted=True)
            write(quick, b"late done", is_aborted=False)
            with quick.transaction():  # waits until the previous transaction has its marker
                quick.send(topic, b"last", partition=0)
                rows = console.go(f"/topics/{topic}", **{"from": "oldest"}).rows
                download = console.go(f"/topics/{topic}/download").html
    expected = ["aborted", "", "open", "aborted", "", "open"]
    assert ["".join(re.findall("aborted|open", row[2])) for row in rows] == expected
    assert [json.loads(line).get("transaction", "") for line in download.splitlines()] == expected
    aborted, committed = (console.go(f"/topics/{topic}/0/{row[0]}").text for row in rows[:2])
    assert ("Transaction aborted" in aborted, "Produce again" in aborted) == (True, False)
    assert ("aborted" in committed.replace(topic, ""), "Produce again" in committed) == (False, True)


def test_a_quota_is_set_and_removed(console):
    page = (
        console.go("/quotas")
        .press("Continue", user="<default>", limit="1024", **{"client-id": MARKUP})
        .press("Set quota")
    )
    assert [row[2] for row in page.rows] == ["1,024"]
    assert page.press("Continue", user="a", limit="1,5").status == 400
    assert page.press("Remove").press("Remove quota").rows == []


def test_rates_ignore_topics_that_appear_shrink_or_are_unavailable():
    history = RateHistory()
    history.add({"a": TopicTotals(10, 900), "b": TopicTotals(None, None), "c": TopicTotals(0, 0)}, 0, 0)
    history.add(dict.fromkeys("abcd", TopicTotals(30, 100)), 1, 2)
    assert list(history.samples) == [(2, 25, 50)]
    assert (history.busiest, history.due_s) == ([(15, "c"), (10, "a")], 11)


def test_a_stopped_broker_is_named_and_the_console_outlives_it():
    with rafka.testing.broker() as broker, console_of(broker, timeout_ms=200) as console:
        broker.stop()
        page = console.go("/topics")
        assert page.status == 503
        assert "The cluster does not answer" in page.text
        broker.start()
        until(lambda: "No topics" in page.click("Try again").text, "the console connects again")


def test_the_cluster_page_leads_to_a_brokers_settings(console):
    page = console.go("/")
    assert "Status Healthy" in page.text
    assert page.click(page.rows[0][0]).rows[0][2].startswith("broker")


def test_log_output_is_filtered_by_level(broker):
    lines = [
        "2026-03-01T12:00:00.123Z info    serving port=1",
        json.dumps({"time": "2026-03-01T12:00:01.000Z", "level": "error", "name": "failed", "why": MARKUP}),
        "[2026-03-01 12:00:02,000] WARN from Kafka",
    ]
    with console_of(broker, log_lines=lambda: lines) as page:
        assert [row[1] for row in page.rows] == ["warning", "error", "info"]
        assert page.go("/log", level="error").values == [f"failed why={MARKUP}"]


def test_a_line_break_in_a_json_line_stays_within_its_row(broker):
    line = json.dumps(
        {"time": "2026-03-01T12:00:01.000Z", "level": "info", "name": "topic created", "client_id": "a\nb"}
    )
    with console_of(broker, log_lines=lambda: [line]) as page:
        assert [row[1:] for row in page.rows] == [["info", 'topic created client_id="a\\nb"']]


def test_the_secrets_of_a_connector_are_hidden_and_survive_an_edit(broker):
    config = {"topics": "a", "connection.password": "hunter2", "connection.url": "pg://me:hunter3@db/x"}
    configs = {MARKUP: config}
    with (
        served(connect_app(configs)) as connect,
        console_of(broker, connect_url=str(connect.base_url)) as console,
    ):
        page = console.go("/connectors").click(MARKUP)
        question = page.press("Preview", config=page.forms["Preview"][1]["config"].replace('"a"', '"b"'))
        assert question.rows == [["topics", "a", "b"]]
        assert "hunter" not in page.html + question.html + question.press("Change settings").html
    assert configs == {MARKUP: config | {"topics": "b"}}


def test_the_page_of_connectors_stays_if_kafka_connect_is_gone(broker):
    with served(connect_app({})) as connect:
        url = str(connect.base_url)
    with console_of(broker, connect_url=url) as console:
        page = console.go("/connectors")
    assert (page.status, "Kafka Connect cannot be shown now" in page.text) == (200, True)
    assert "runs none" not in page.text


def avro(*fields):
    return json.dumps(
        {"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}, *fields]}
    )


def test_schemas_are_registered_and_encode_and_decode_records(broker, topic, monkeypatch):
    with (
        served(registry_app(ClusterAccess(broker.bootstrap))) as registry,
        console_of(broker, registry=RegistryClient(str(registry.base_url))) as console,
    ):
        proto = 'syntax = "proto3"; message Key { string id = 1; } message Other { string id = 2; }'
        console.go("/schemas").press("Register", subject=f"{topic}-key", kind="PROTOBUF", schema=proto)
        page = console.go("/schemas").press("Register", subject=f"{topic}-value", schema=avro())
        form = console.go(f"/topics/{topic}/produce")
        form.press("Send record", key='{"id": "k"}', value='{"item": "pear"}')
        assert broker.records(topic) == [(b"\0\0\0\0\1\0\n\1k", b"\0\0\0\0\2\x08pear")]
        (row,) = console.go(f"/topics/{topic}", filter="$.item == pear and key.id == k").rows
        assert row[-2:] == ['Protobuf #1 {"id": "k"}', 'Avro #2 {"item": "pear"}']

        lines = b"".join(b'{"item": "f%d"}\n' % n for n in range(100, 250))
        refused = form.upload(file=("a.jsonl", lines + b'{"item": 1}'), by_schema="on")
        assert "Nothing was sent. Line 151: The data does not match" in refused.text
        assert "Sent 150 records" in form.upload(file=("a.jsonl", lines), by_schema="on").text
        assert (None, b"\0\0\0\0\2\x08f249") in broker.records(topic)
        calls = Mock(wraps=to_process.run_sync)
        monkeypatch.setattr(to_process, "run_sync", calls)
        found = console.go(f"/topics/{topic}", filter="$.item > g")
        (line,) = console.client.get(found.links["Download decoded"]).text.splitlines()
        assert json.loads(line)["value"] == '{"item":"pear"}'
        assert calls.call_count < 10
        assert (
            "holds the schema registry" in console.go("/topics/_schemas/settings").press("Delete topic").text
        )

        other = b"\0\0\0\0\1\2\2\x12\1k"
        broker.produce("other-message", other)
        console.go("/topics/other-message/0/0").click("Edit a copy").press("Send record")
        assert broker.records("other-message") == [(None, other)] * 2

        changed = avro({"name": "count", "type": "int", "doc": MARKUP})
        assert page.press("Register", schema=changed).status == 409
        page = page.press("Change", level="NONE").press("Register", schema=changed)
        assert '+ "name": "count"' in page.text
        assert [row[1] for row in page.press("Delete subject").press("Delete subject").rows] == ["Protobuf"]


def test_records_that_exhaust_a_worker_cost_a_page_one_attempt(broker, topic, monkeypatch):
    registry, decode = (
        RegistryClient("http://127.0.0.1"),
        AsyncMock(side_effect=RegistryError(RegistryCode.TOO_LARGE, "slow")),
    )
    monkeypatch.setattr(registry, "decode_batch", AsyncMock(return_value={}))
    monkeypatch.setattr(registry, "decode", decode)
    broker.produce(topic, *(b"\0\0\0\0\1%d" % n for n in range(5)))
    with console_of(broker, registry=registry) as console:
        assert len(console.go(f"/topics/{topic}").rows) == 5
    assert decode.call_count == 1


def test_lists_are_sorted_over_all_their_pages(broker, console, monkeypatch):
    monkeypatch.setattr("rafka.web.console.pages.groups.GROUPS_PER_PAGE", 2)
    for name, count, age_s in (("sorted-a", 2, 9000), ("sorted-b", 1, 90_000), ("sorted-c", 3, 900)):
        broker.create_topic(name, 1, retention_ms=count * 86_400_000 * 9)
        broker.produce(name, *["x" * 1000] * count, timestamp=int(time.time() - age_s) * 1000)
        commit(broker, name, {(name, 0): 0})

    def order(page):
        return "".join(row[0][-1] for row in page.rows) + (
            order(page.click("Next")) if "Next" in page.links else ""
        )

    topics, groups = console.go("/topics", q="sorted-"), console.go("/groups", q="sorted-")
    assert [order(topics.click(name)) for name in ("Records", "Size", "Retention")] == ["cab", "cab", "bac"]
    assert [order(groups.click(name)) for name in ("Lag", "Oldest unread", "Group")] == ["cab", "bac", "abc"]
    assert order(groups.click("Lag").click("Lag")) == "bac"
    assert order(topics.click("Records").submit("Search")) == "cab"


def test_each_column_that_offers_it_sorts(broker, console, topic):
    broker.produce(topic, "a")
    broker.produce("sorted.dlq", "a")
    commit(broker, "sorting", {(topic, 0): 0, (topic, 1): 0})
    with Producer(broker.bootstrap, transactional_id="sorting") as producer, producer.transaction():
        producer.send(topic, b"b")
    paths = [
        "/",
        "/group?id=sorting",
        "/group/settings?id=sorting",
        "/dead-letters",
        "/transactions?q=sorting",
    ]
    for path in (*paths, "/groups?q=sorting", f"/topics?q={topic}", f"/topics/{topic}/partitions"):
        page = console.go(path)
        links = [one for one in page.links.values() if "sort=" in one]
        assert links, path
        assert {len(page.go(one).rows) for one in links} == {len(page.rows)}, path


def test_retention_is_chosen_and_seen_at_a_glance(console):
    form = console.go("/topics")
    page = form.press("Create", name="kept-both", policy="compact,delete", age="3d", size="2GB")
    assert "Compacted, and kept for 3 days or 2.0 GB a partition" in page.text
    assert "Kept forever" in form.press("Create", name="kept-all", age="forever").text
    assert [row[5] for row in console.go("/topics", q="kept-").rows] == [
        "Forever",
        "Compacted 3 days or 2.0 GB",
    ]
    settings = console.go("/topics/kept-all/settings")
    assert [row[0][:14] for row in settings.rows[1:3]] == ["cleanup.policy", "retention.byte"]
    assert "`" not in settings.text
    mistakes = (
        {"age": "7"},
        {"size": "big"},
        {"policy": "compact", "age": "1d"},
        {"age": "1d", "settings": "retention.ms=1"},
    )
    assert {form.press("Create", name="kept-not", **one).status for one in mistakes} == {400}


def test_the_topics_of_the_registry_and_of_pipelines_are_internal(broker, console):
    broker.produce("connect-shop-offsets", "x")
    assert console.go("/topics", q="shop-offsets").rows == []
    assert len(console.go("/topics", q="shop-offsets", internal="on").rows) == 1


def test_rates_reach_back_before_the_page_was_opened(broker, console, topic):
    for count, age_s in ((5, 7200), (36, 1750), (36, 130)):
        broker.produce(topic, *"x" * count, partition=0, timestamp=int(time.time() - age_s) * 1000)
    page = console.go(f"/topics/{topic}/partitions").click("Hour")
    text = page.go(page.attributes["data-refresh"]).text
    assert "Records written0.02 /s on average" in text
    assert "peak 0.3/s" in text


def test_a_group_loses_its_offsets_in_one_topic_and_has_settings(broker, console, topic):
    broker.produce("kept", "a")
    commit(broker, "picky", {(topic, 0): 0, (topic, 1): 0, ("kept", 0): 1})
    question = console.go("/group", id="picky").press("Continue", topic=topic)
    assert question.rows == [[topic, "0", "0"], [topic, "1", "0"]]
    page = question.press("Delete offsets")
    assert broker.committed("picky") == {("kept", 0): 1}
    settings = page.click("Settings").submit("Search", q="consumer.session.timeout.ms")
    settings = settings.press("Change", value="50000").press("Change setting")
    assert (settings.rows[0][1][:5], settings.rows[0][2][:5]) == ("50000", "group")
    assert page.press("Continue").press("Delete offsets").url.path == "/groups"


def test_a_pipeline_is_opened_and_its_error_keeps_a_mask(broker):
    source = ConnectorStatus(
        MARKUP, "source", "postgres", "0", "running", 1200, lag={"bytes": 7}, error='bad {"email": "secret"}'
    )
    source.reported_ms = int(time.time() + 600) * 1000
    sink = ConnectorStatus(MARKUP, "sink", "mysql", state="failed", error="no such table")
    broker.produce(STATUS_TOPIC, *((one.key, one.encode()) for one in (source, sink)))
    with console_of(broker, masks=["users:email"]) as console:
        page = (listing := console.go("/connectors")).click(MARKUP)
        assert (
            "secret"
            not in listing.html + page.html + console.go(f"/topics/{STATUS_TOPIC}", columns="error").html
        )
        for text in ("Source: postgres", "Read 1,200", "Lag 7 bytes", "no such table"):
            assert text in page.text
        assert [row[4:] for row in page.click("Earlier reports").rows] == [
            ["failed", "0", "0", "0", "no such table"]
        ]
        assert console.go("/pipeline", name="other").status == 404


def test_the_menu_groups_its_pages_under_headings(console):
    headings = re.findall(r'aria-labelledby="(menu-\w+)">\s*<span id="\1">(\w+)<', console.html)
    assert [text for _, text in headings] == ["Data", "Applications", "Access", "Operations"]
    assert "Access ACLs Users Quotas Operations Mirrors Object store Logs" in console.text


def test_a_file_with_records_that_retention_would_delete_is_not_sent(broker, console, topic):
    lines = b'{"value": "new"}\n{"value": "old", "timestamp": 1700000000000}\n'
    page = console.go(f"/topics/{topic}/produce").upload(kind="records", file=("x.jsonl", lines))
    assert f"Nothing was sent. Line 2: the retention of {topic}" in page.text
    assert broker.records(topic) == []
