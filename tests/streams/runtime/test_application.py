"""Applications in this process, on real sockets and a real broker."""

import json
import logging
import shutil
from time import time_ns
from urllib.parse import quote

import attrs
import pytest

import rafka.testing
from rafka.client import BrokerError, Consumer, Producer
from rafka.client.offsets import EARLIEST, TopicPartition
from rafka.core.config.resource_types import BROKER
from rafka.core.errors import ConfigError, RafkaError
from rafka.serdes import JSON, RegistryUnavailable, Serde
from rafka.streams import ProcessingFailed, every, reset, stream, topology, tumbling, upgrade
from rafka.streams.runtime import maintenance
from rafka.streams.runtime.engine import machine
from rafka.streams.runtime.engine.errors import StateUnusable, TopologyChanged
from rafka.streams.runtime.queries import PartitionQuery, StateUnavailable
from rafka.streams.runtime.sqlite import SqliteStorage
from tests.cli.command import CommandLine
from tests.cli.process import until
from tests.streams.runtime.applications import QUICK, Site, get, states

KEYS = [f"key/{number}" for number in range(8)]


@attrs.frozen
class Total:
    amount: int


@pytest.fixture
def site(broker, tmp_path):
    return Site(broker, tmp_path)


@pytest.mark.parametrize("keeps_disk", [True, False])
def test_a_restart_goes_on_from_the_disk_or_else_from_the_changelog(site, keeps_disk):
    site.count(*KEYS)
    if not keeps_disk:
        shutil.rmtree(site.folder / site.name)
    with site.app() as app:
        until(lambda: states(app) == ["running"] * 2, "it runs")
        assert (sum(task.restored for task in app.status().tasks) < len(KEYS)) is keeps_disk
        site.send(*KEYS)
        site.settle(app)
    assert sorted(site.output()) == [(key, count) for key in KEYS for count in (1, 2)]


@pytest.mark.parametrize("has_time_field", [False, True])
def test_a_time_far_ahead_is_kept_as_a_dead_letter_and_makes_no_record_late(site, admin, has_time_field):
    admin.alter_configs(site.source, {"message.timestamp.after.max.ms": str(10**13)})
    events = stream(site.source, time=(lambda at: at) if has_time_field else None)
    counts = events.window(tumbling("1m", grace="0s")).count().map_with_key(lambda _, count: count)
    now = time_ns() // 1_000_000
    tomorrow, yesterday = now + 86_400_000, now - 86_400_000
    with Producer(site.broker.bootstrap, allow_loss=True) as producer:
        for at in (now, tomorrow, now, yesterday):
            producer.send(site.source, str(at), key="ann", timestamp=None if has_time_field else at)
    site.count(what=counts.to(site.sink))
    assert [count for _, count in site.output()] == [1, 2]
    dropped = f"{site.name}-dropped"
    assert [int(value) for _, value in site.broker.records(dropped)] == [tomorrow, yesterday]
    assert admin.describe_configs(dropped)["retention.ms"].value == "-1"


def test_the_topic_of_a_table_is_created_compacted_and_that_of_a_stream_is_not(site, admin):
    copy = f"{site.name}.copy"
    site.count("a", what=site.counting + site.events.to(copy))
    policies = [admin.describe_configs(topic)["cleanup.policy"].value for topic in (site.sink, copy)]
    assert policies == ["compact", "delete"]


def test_a_changelog_of_many_turns_is_restored_in_several_writes(site, monkeypatch):
    spreading = topology(
        site.events.process(
            lambda _, size, context: context.state.update(dict.fromkeys(range(size), 1)), name="wide"
        )
    )
    site.send("a", value="2500")
    site.count(what=spreading, batch_bytes=4000)
    sizes, apply = [], SqliteStorage._apply
    monkeypatch.setattr(machine, "RESTORE_RECORDS", 1000)
    monkeypatch.setattr(SqliteStorage, "_apply", lambda *words: sizes.append(len(words[2])) or apply(*words))
    with site.app(spreading, state_dir=site.folder / "empty", restore_bytes=50_000) as app:
        assert len(app.query("wide")) == 2500
    assert max(sizes) < sum(sizes) == 2500


def test_either_instance_answers_for_every_key_and_a_standby_takes_over(site, admin):
    totals = site.events.aggregate(Total(0), lambda total, one: Total(total.amount + one), name="totals")
    both = topology(totals, site.events.window(tumbling("1m", keep="1h", grace="0s")).count(name="minutes"))
    for time in (0, 1, 60_000):
        site.send(*KEYS, value="5", timestamp=time)
    with site.app(both, http=0) as first:
        with site.app(both, http=0) as second:
            until(
                lambda: sorted(states(first)) == sorted(states(second)) == ["running", "standby"],
                "they share",
            )
            until(lambda: [row.value for row in first.query("totals")] == [Total(15)] * 8, "all is processed")
            assert len(admin.describe_group(site.name).members) == 2
            for key in KEYS:
                assert [row.value for row in second.query("totals", key)] == [Total(15)]
                assert [(row.start, row.value) for row in second.query("minutes", key)] == [
                    (0, 2),
                    (60_000, 1),
                ]
                window = {"key": key, "value": 1, "time": 60_000, "start": 60_000, "end": 120_000}
                assert get(first, f"/stores/minutes/{quote(key, safe='')}?since=1970-01-01T01:01+01:00") == (
                    200,
                    [window],
                )
            assert get(second, "/stores/totals?limit=7")[1][6]["value"] == {"amount": 15}
            assert get(second, "/stores/totals/nobody") == (200, [])
            until(
                lambda: all(
                    0 < one.restored == one.to_restore
                    for one in first.status().tasks
                    if one.state == "standby"
                ),
                "a copy",
            )
        until(lambda: states(first) == ["running"] * 2, "one takes over")
        assert sum(task.restored for task in first.status().tasks) < len(KEYS)
        assert [row.value for row in first.query("totals")] == [Total(15)] * 8


def test_queries_refuse_mistakes_strangers_and_what_is_not_there_yet(site):
    with site.app(stream("never-made").count(name="counts").to(site.sink), http=0) as app:
        until(lambda: "never-made" in get(app, "/status")[1]["trouble"], "it names the missing topic")
        with pytest.raises(StateUnavailable):
            app.query("counts", "a", timeout_s=0)
        with pytest.raises(ValueError, match="no store count, but counts"):
            app.query("count")
        paths = [
            "/stores",
            "/stores/count",
            "/stores/counts?limit=x",
            "/stores/counts/a?since=soon",
            "/stores/counts?x=1",
        ]
        assert [get(app, path)[0] for path in paths] == [200, 404, 400, 400, 400]
        assert "'soon' is not a time" in get(app, paths[3])[1]["error"]
        assert get(app, "/stores", Host="example.org")[0] == 403
    with site.app(name=f"{site.name}.guarded", http=0, http_token="sesame") as app:
        assert [get(app, "/stores", Authorization=f"Bearer {token}")[0] for token in ("sesame", "other")] == [
            200,
            401,
        ]
    with pytest.raises(ConfigError, match="http_token"):
        site.app(http="0.0.0.0:0").start()
    with pytest.raises(ConfigError, match=r"unencrypted.*trust_network"):
        site.app(http="192.0.2.1:0", http_token="sesame").start()
    with pytest.raises(RafkaError, match="cannot serve queries on 192"):  # no machine has that address
        site.app(http="192.0.2.1:0", http_token="sesame", trust_network=True).start()
    with pytest.raises(ConfigError, match="commit_interval_ms"):
        site.app(commit_interval=5)


def test_an_exception_stops_the_application_and_nothing_of_its_record_is_committed(site, admin):
    def parts(value):
        yield "before the division"
        yield 1 / value

    dividing = site.events.flat_map(parts).count().to(site.sink)
    site.count("a", what=dividing)
    site.send("a", value="0")
    error = site.failure(ProcessingFailed, dividing)
    assert f"offset 1 of {site.source}, partition 0" in str(error)
    assert isinstance(error.__cause__, ZeroDivisionError)
    assert (site.output(), admin.describe_group(site.name).members) == ([("a", 1), ("a", 2)], [])
    with site.app(site.events.count().to(site.sink)) as app:
        site.settle(app)
    assert site.output()[2:] == [("a", 3)]


def test_a_reset_starts_anew_and_the_state_of_another_machine_is_noticed_as_stale(site, caplog):
    site.count("a", "a")
    with site.app() as app:
        until(lambda: states(app), "it has joined")
        with pytest.raises(RafkaError, match="1 running instance"):
            reset(site.counting, site.broker.bootstrap, name=site.name)
    deleted = reset(site.counting, site.broker.bootstrap, name=site.name, state_dir=site.folder / "elsewhere")
    assert deleted == [f"{site.name}-counts-changelog"]
    with caplog.at_level(logging.WARNING, "rafka.streams"):
        site.count("a")
    assert [count for _, count in site.output()] == [1, 2, 1, 2, 3]
    assert "is stale" in caplog.text


@pytest.mark.parametrize(
    ("lost", "words"),
    [("changelog", "was deleted"), ("offsets", "count its input twice"), ("offsets and disk", "twice")],
)
def test_state_without_its_offsets_and_offsets_without_their_state_are_refused(site, admin, lost, words):
    site.count("a")
    admin.delete_topic(f"{site.name}-counts-changelog") if lost == "changelog" else admin.delete_group(
        site.name
    )
    if "disk" in lost:
        shutil.rmtree(site.folder / site.name)
    # The lost positions may be noticed first. Accepting their loss must not let the state through.
    if "lineage --accept" in str(site.failure(RafkaError)):
        CommandLine(site.broker.bootstrap)(f"lineage --accept {site.name}")
    assert words in str(site.failure(StateUnusable))
    assert site.output() == [("a", 1)]


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_an_upgrade_keeps_offsets_and_the_stores_that_mean_the_same(site, monkeypatch, is_interrupted):
    site.count("a", what=topology(site.counting, site.events.sum(name="old")))
    changed = topology(site.counting, site.events.reduce(max, name="new"))
    assert "rafka streams upgrade" in str(site.failure(TopologyChanged, changed))
    report = upgrade(changed, site.broker.bootstrap, name=site.name, execute=False)
    assert {one.store: one.fate for one in report.stores} == {"counts": "kept", "new": "new", "old": "unused"}
    if is_interrupted:
        with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
            real = maintenance.commit_offsets
            patch.setattr(
                maintenance, "commit_offsets", lambda *words: 1 / (words[1] != site.name) and real(*words)
            )
            upgrade(changed, site.broker.bootstrap, name=site.name)
    upgrade(changed, site.broker.bootstrap, name=site.name)
    site.count("a", what=changed)
    assert site.output() == [("a", 1), ("a", 2)]


def test_a_store_that_would_be_read_as_something_else_is_refused(site):
    site.count("a")
    summing = site.events.sum(name="counts").to(site.sink)
    assert "would be read as 'sum" in str(site.failure(TopologyChanged, summing))
    with pytest.raises(RafkaError, match="the store counts holds count"):
        upgrade(summing, site.broker.bootstrap, name=site.name)


@pytest.mark.parametrize("has_stamps", [True, False])
def test_a_repartition_before_a_store_is_refused_by_the_upgrade_until_the_store_is_renamed(
    site, admin, has_stamps
):
    site.count("a")
    if not has_stamps:
        admin.alter_group_offsets(site.name, admin.group_offsets(site.name))
    moved = site.events.repartition()
    with pytest.raises(RafkaError, match=r"the store counts would get its records through \S+-repartition"):
        upgrade(moved.count(name="counts").to(site.sink), site.broker.bootstrap, name=site.name)
    renamed = moved.count(name="again").to(site.sink)
    upgrade(renamed, site.broker.bootstrap, name=site.name)
    site.send("a")
    with site.app(renamed):
        site.broker.wait_for(site.sink, 2, timeout_s=30)
    assert site.output() == [("a", 1), ("a", 1)]
    assert upgrade(renamed, site.broker.bootstrap, name=site.name, execute=False).obstacles == []


def test_an_upgrade_does_not_forget_what_a_store_holds(site, admin):
    site.count(*KEYS)
    for _ in range(2):
        upgrade(site.counting, site.broker.bootstrap, name=site.name)
    with pytest.raises(RafkaError, match="the store counts holds count"):
        upgrade(site.events.sum(name="counts").to(site.sink), site.broker.bootstrap, name=site.name)
    admin.delete_topic(f"{site.name}-counts-changelog")
    assert "was deleted" in str(site.failure(StateUnusable))


def test_a_store_that_an_upgrade_has_removed_can_come_back_empty(site):
    site.count("a")
    for changed in (site.events.to(site.sink), site.counting):
        upgrade(changed, site.broker.bootstrap, name=site.name)
    site.count("a")
    assert site.output() == [("a", 1), ("a", 1)]


@pytest.mark.parametrize("command", [reset, upgrade])
@pytest.mark.parametrize("subscribes", [True, False])
def test_a_consumer_group_of_the_same_name_keeps_its_offsets(site, admin, command, subscribes):
    site.send("a")
    offsets = {TopicPartition(site.source, 0): 1}
    if subscribes:
        options = {"group_id": site.name, "auto_offset_reset": "earliest"}
        with Consumer(site.broker.bootstrap, site.source, **options) as consumer:
            until(lambda: consumer.poll(0.1), "it has the record")
            consumer.commit()
    else:
        admin.alter_group_offsets(site.name, offsets)
    with pytest.raises(RafkaError, match="not that of this application"):
        command(
            site.counting if subscribes else stream("other").to("out"), site.broker.bootstrap, name=site.name
        )
    assert admin.group_offsets(site.name).items() >= offsets.items()


def test_a_former_internal_topic_that_is_now_an_input_is_not_deleted(site):
    site.count("a")
    salvaging = stream(f"{site.name}-counts-changelog", "bytes").to(site.sink)
    assert upgrade(salvaging, site.broker.bootstrap, name=site.name, execute=False).deleted_topics == []
    assert reset(salvaging, site.broker.bootstrap, name=site.name, execute=False) == []


@pytest.mark.parametrize("needed_for", ["reading", "writing", "a punctuation"])
def test_an_outage_of_the_registry_loses_and_repeats_nothing(site, needed_for):
    away = [True]

    def asking(convert):
        def ask(given):
            if away and given in (b"7", 3):  # the third record, after two have changed the state
                raise RegistryUnavailable("it is away")
            return convert(given)

        return ask

    def total(context):
        if context.state.get("a") == 3:
            yield "a", context.state.pop("a")

    def tally(key, _, context):
        context.state[key] = context.state.get(key, 0) + 1

    form = Serde("registry", asking(JSON.encode), asking(JSON.decode))
    events = stream(site.source, form if needed_for == "reading" else JSON, dead_letters=site.sink)
    counts, expected = events.count(), [("a", 1), ("a", 2), ("a", 3)]
    if needed_for == "a punctuation":
        counts, expected = events.process(tally, every("10ms", total, clock="wall")), [("a", 3)]
    site.broker.produce(site.source, ("a", "1"), ("a", "1"), ("a", "7"))
    with site.app(counts.to(site.sink, value=JSON if needed_for == "reading" else form)) as app:
        until(lambda: app.wait(0) or app.status().recoveries >= 2, "it has tried again")
        away.clear()
        site.broker.wait_for(site.sink, len(expected), timeout_s=30)
    assert site.output() == expected


def test_a_running_task_takes_a_partition_that_the_smaller_of_its_inputs_gains(site, admin):
    small = f"{site.name}.small"
    admin.create_topic(small, partitions=1)
    merging = site.events.merge(stream(small)).to(site.sink)
    with site.app(merging, metadata_max_age_ms=50, purge_interval_ms=20) as app:
        until(lambda: states(app) == ["running"] * 2, "it runs")
        admin.create_partitions(small, 2)
        site.broker.produce(small, ("a", "1"), partition=1)
        site.broker.wait_for(site.sink, 1, timeout_s=20)


def test_another_application_on_an_instances_port_does_not_answer_for_it(site):
    site.send("a")
    with site.app(http=0) as other, site.app(name=f"{site.name}.asking", http=0) as app:
        until(lambda: other.query("counts", "a"), "it has state")
        address = "127.0.0.1", int(other.url.rpartition(":")[2])
        with pytest.raises(StateUnavailable, match="another application"):
            app._parts()[2]._forward(address, PartitionQuery("counts", 0, "a", 0, 1, 1))


@pytest.mark.parametrize("token", ["sesame\n", "ses\name", "sésame"])
def test_a_token_that_no_header_can_hold_is_refused_unseen(site, token):
    with pytest.raises(ConfigError, match="http_token") as caught, site.app(http=0, http_token=token):
        pass
    assert "ame" not in str(caught.value)


def test_records_that_were_deleted_unread_are_named_and_leave_no_lag(site, admin, caplog):
    site.count("a")
    site.send("a", "a")
    admin.delete_records({TopicPartition(site.source, 0): 3})
    with caplog.at_level(logging.WARNING, "rafka.streams"), site.app(gaps="skip"):
        until(lambda: site.broker.committed(site.name)[site.source, 0] == 3, "the gap is committed")
    assert f"offsets 1 to 2 of {site.source}-0 were deleted before they were read" in caplog.text


def test_processed_records_of_a_repartition_topic_are_deleted(site, admin):
    site.send(*KEYS)
    with site.app(site.events.key_by(lambda _: "a").count(name="all").to(site.sink), purge_interval_ms=20):
        site.broker.wait_for(site.sink, len(KEYS), timeout_s=30)
        place = TopicPartition(f"{site.name}-all-repartition", 0)
        until(lambda: admin.list_offsets({place: EARLIEST})[place].offset >= len(KEYS), "the purge")


def test_batches_shrink_to_a_topics_limit_and_a_record_above_it_is_named(site, admin):
    admin.create_topic(site.sink, configs={"max.message.bytes": "500"})
    repeating = site.events.flat_map(lambda size: ["x" * size] * 50).to(site.sink)
    site.count("a", what=repeating)
    site.send("a", value="600")
    told = str(site.failure(ProcessingFailed, repeating))
    assert f"offset 1 of {site.source}" in told
    assert "exceeds the topic's max.message.bytes" in told
    assert site.output() == [("a", "x")] * 50


def test_while_no_commit_gets_through_the_application_takes_no_more_than_its_buffers_hold(site):
    for _ in range(12):
        site.send(*KEYS, value=json.dumps("x" * 1000))
    fault = site.broker.close("EndTxn")
    with site.app(
        site.events.to(site.sink), transaction_bytes=5000, buffer_bytes=20_000, turn_records=2
    ) as app:
        try:
            until(lambda: fault.fired >= 3, "the commit is tried again and again")
            assert app.status().processed <= 16
            engine, driver, _ = app._parts()
            with driver.lock:
                assert (
                    sum(feed.buffered_bytes for one in engine.replicas.values() for feed in one.feeds)
                    < 30_000
                )
        finally:
            site.broker.heal()
        site.settle(app)
    assert len(site.output()) == 12 * len(KEYS)


def test_tls_and_a_login_are_those_of_the_client(tmp_path):
    with rafka.testing.broker(secure=True, settings=QUICK) as broker:
        site = Site(broker, tmp_path)
        site.send("a")
        with site.app(security=broker.client_settings()) as app:
            site.settle(app)
        with (
            pytest.raises(RafkaError, match="SCRAM"),
            site.app(security=broker.client_settings(), sasl_password="wrong") as app,
        ):
            assert app.wait(30)


def test_a_bound_that_refuses_an_internal_topic_stops_the_application_until_it_is_raised(site, admin):
    counting = site.events.repartition().count(name="counts").to(site.sink)
    admin.alter_configs("", {"topic.floors": "segment.bytes:104857600"}, kind=BROKER)
    try:
        told = str(site.failure(BrokerError, counting))
    finally:
        admin.alter_configs("", {"topic.floors": None}, kind=BROKER)
    assert "segment.bytes must be at least 104857600 (topic.floors of the cluster)" in told
    assert "create them beforehand" in told
    site.send("a")
    with site.app(counting):  # the source is committed before the repartition topic is read
        site.broker.wait_for(site.sink, 1)
    assert site.output() == [("a", 1)]
