"""Pipelines, stream applications and views move between two real brokers."""

import json
from functools import partial
from pathlib import Path

import pytest

from rafka import testing
from rafka.client import Admin
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.network.discovery import fetch_metadata
from rafka.client.offsets import TopicPartition
from rafka.client.script import call
from rafka.connect import FatalError
from rafka.connect.pipeline.file import parse_pipeline
from rafka.core.api.leave_group_request import LeaveGroupRequest, MemberIdentity
from rafka.core.api.leave_group_response import LeaveGroupResponse
from rafka.core.metadata.mirrors import discards
from rafka.core.node.mirrors.copier import PartitionCopier
from rafka.sql.views.catalog import ViewCatalog
from rafka.streams import Application, stream
from rafka.streams.runtime import maintenance
from rafka.streams.runtime.engine.offsets import committed_offsets
from tests.cli.command import in_process
from tests.cli.process import until
from tests.connect.bridges.servers import task_of
from tests.connect.support import await_markers, committed, drain, running, values
from tests.streams.runtime.applications import QUICK, is_idle

ORDERS = TopicPartition("orders", 0)
COUNTING = stream("orders").count(name="counts").to("counts")


class Clusters:
    """Two brokers with a mirror from east to west, and the consumers that move between them."""

    def __init__(self, east, west, folder):
        self.east, self.west, self.folder = east, west, folder

    def mirror(self, broker, *words):
        done = in_process("mirror", *words, "-b", broker.bootstrap)
        assert done.returncode == 0, done.stdout + done.stderr

    def follow(self):
        self.mirror(self.west, "create", "dr", "--from", self.east.bootstrap)

    def send(self, broker, *numbers):
        broker.produce("orders", *(("key", json.dumps({"n": number})) for number in numbers))

    def archive(self, broker, start="earliest"):
        """Run a file sink to the end of the topic. Return the numbers in its file, and the gaps of this run."""
        path = self.folder / f"{start}.jsonl"
        text = (
            f'source = {{ type = "topic", topic = "orders", start = "{start}" }}\n'
            f'sink = {{ type = "file", path = "{path}" }}\ngaps = "skip"\n'
        )
        (task,) = parse_pipeline(Path(self.folder, f"{start}.toml"), text).tasks
        gaps = drain(broker, task).gaps
        return [json.loads(line)["n"] for line in path.read_text().splitlines()], gaps

    def count(self, broker):
        """Run the application to the end of the topic. Return its last count, and its final status."""
        options = {"name": "app", "state_dir": self.folder, "commit_interval_ms": 10, "gaps": "skip"}
        with Application(COUNTING, broker.bootstrap, **options) as app:
            until(lambda: app.wait(0) or is_idle(app.status()), "it has caught up")
            status = app.status()
        await_markers(broker)
        return int(broker.records("counts")[-1][1]), status


@pytest.fixture
def clusters(tmp_path):
    topics = {"orders": 1, "counts": 1}
    with testing.broker(topics=topics, settings=QUICK) as east, testing.broker(settings=QUICK) as west:
        yield Clusters(east, west, tmp_path)


def test_a_failover_cuts_what_a_sink_and_an_application_have_processed(clusters):
    east, west = clusters.east, clusters.west
    clusters.send(east, 0, 1)
    assert clusters.count(east)[0] == 2
    clusters.follow()
    until(lambda: west.committed("app") == {("orders", 0): 2}, "the offsets have followed")
    until(lambda: len(west.records("app-counts-changelog")) > 0, "the state has followed")
    clusters.mirror(west, "pause", "dr")
    clusters.send(east, 2, 3)
    assert (clusters.archive(east), clusters.count(east)[0]) == (([0, 1, 2, 3], 0), 4)

    clusters.mirror(west, "failover", "dr", "--newest")
    clusters.send(west, 10, 11, 12)
    assert clusters.archive(west) == ([0, 1, 2, 3, 10, 11, 12], 1)
    assert clusters.archive(west) == ([0, 1, 2, 3, 10, 11, 12], 0)
    count, status = clusters.count(west)
    assert (count, status.gaps) == (5, 1)
    assert "the local copy of app-counts-changelog-0" in status.last_gaps[0]


def end_the_sinks_session(broker):
    """Remove the stopped pipeline from its group. As a static member, it would stay until its session expires."""
    leave = LeaveGroupRequest(group_id="connect-earliest", members=[MemberIdentity(group_instance_id="0")])
    with Admin(broker.bootstrap) as admin:
        admin.perform(lambda _: call(leave, LeaveGroupResponse), "removing the pipeline's member")


def fail_over_after_a_drill(clusters, real_numbers):
    """Run the file sink in a drill that begins at offset 2, undo the drill, and fail over with the real records."""
    east, west = clusters.east, clusters.west
    clusters.send(east, 0, 1)
    clusters.follow()
    until(lambda: len(west.records("orders")) == 2, "the records have followed")
    clusters.mirror(west, "failover", "dr", "--newest", "--drill")
    clusters.send(west, 98, 99)
    assert clusters.archive(west) == ([0, 1, 98, 99], 0)
    end_the_sinks_session(west)
    clusters.send(east, *real_numbers)
    clusters.mirror(west, "rejoin", "dr")
    until(lambda: west.records("orders") == east.records("orders"), "the real records have followed")
    clusters.mirror(west, "failover", "dr", "--newest")


@pytest.mark.parametrize("real_numbers", [[2], [2, 3, 4]])
def test_a_sink_skips_nothing_after_a_drill_that_the_cluster_has_not_recorded(
    clusters, monkeypatch, real_numbers
):
    monkeypatch.setattr(discards, "is_available", lambda *_: False)
    fail_over_after_a_drill(clusters, real_numbers)
    assert clusters.archive(clusters.west) == ([0, 1, 98, 99, *real_numbers], 1)
    assert clusters.archive(clusters.west) == ([0, 1, 98, 99, *real_numbers], 0)


def test_a_sink_needs_no_help_from_its_group_after_a_recorded_drill(clusters):
    fail_over_after_a_drill(clusters, [2])
    with Admin(clusters.west.bootstrap) as admin:
        admin.alter_group_offsets("connect-earliest", {ORDERS: 6})
    assert clusters.archive(clusters.west) == ([0, 1, 98, 99, 2], 1)


@pytest.mark.parametrize("real_numbers", [[2], [2, 3, 4, 5]])
def test_a_sink_stops_until_its_group_says_where_an_unrecorded_drill_began(
    clusters, monkeypatch, real_numbers
):
    monkeypatch.setattr(discards, "is_available", lambda *_: False)
    fail_over_after_a_drill(clusters, real_numbers)
    west = clusters.west
    with Admin(west.bootstrap) as admin:
        admin.alter_group_offsets("connect-earliest", {ORDERS: 6})  # the progress of the source's pipeline
    with pytest.raises(FatalError, match="rafka group reset-offsets"):
        clusters.archive(west)
    end_the_sinks_session(west)
    in_process(
        "group", "reset-offsets", "connect-earliest", "--to-offset", "2", "--execute", "-b", west.bootstrap
    )
    assert clusters.archive(west) == ([0, 1, 98, 99, *real_numbers], 1)


def stamped_offset(broker):
    """Return the application's committed offset with its metadata."""

    def script(cluster):
        yield from fetch_metadata(["orders"], cluster.topology)
        return (yield from committed_offsets(CoordinatorClient(cluster, "app"), [ORDERS]))[ORDERS]

    with Admin(broker.bootstrap) as admin:
        return admin.perform(script, "the offsets")


def commit(broker, stamped):
    """Commit an offset with its metadata, as the last round of a mirror may have done."""
    with Admin(broker.bootstrap) as admin:
        admin.perform(lambda cluster: fetch_metadata(["orders"], cluster.topology), "the topic's id")
        maintenance.commit_offsets(admin, "app", {ORDERS: stamped})


@pytest.mark.long
def test_an_application_whose_offsets_outran_the_copied_records_reports_both_losses(clusters):
    east, west = clusters.east, clusters.west
    clusters.send(east, 0, 1)
    clusters.count(east)
    clusters.follow()
    until(lambda: west.committed("app") == {("orders", 0): 2}, "the offsets have followed")
    until(lambda: len(west.records("app-counts-changelog")) > 0, "the state has followed")
    clusters.mirror(west, "pause", "dr")
    for number in (2, 3):
        clusters.send(east, number)
        clusters.count(east)
    clusters.mirror(west, "failover", "dr", "--newest")
    commit(west, stamped_offset(east)._replace(offset=2))  # a mirror lowers an offset to its own end
    clusters.send(west, 10, 11, 12)
    count, status = clusters.count(west)
    assert count == 5
    assert any(gap.startswith("offsets 2 to 3 of orders-0 were processed") for gap in status.last_gaps)
    assert any("the store counts lacks the last updates" in gap for gap in status.last_gaps)


@pytest.mark.pure
@pytest.mark.parametrize(
    ("lost_offsets", "loss"),
    [(1, "was aborted by a failover"), pytest.param(2, "no longer exist", marks=pytest.mark.long)],
)
def test_an_application_notices_that_a_failover_has_lost_the_end_of_a_transaction(
    clusters, monkeypatch, lost_offsets, loss
):
    east, west = clusters.east, clusters.west
    for number in (0, 1):
        clusters.send(east, number)
        clusters.count(east)
    end = 4 - lost_offsets  # each of the two transactions has one record and one marker
    may_follow = PartitionCopier._may_follow

    def holds_the_end_back(copier, header, *arguments):
        is_lost = copier.partition.topic == "app-counts-changelog" and header.base_offset >= end
        return not is_lost and may_follow(copier, header, *arguments)

    monkeypatch.setattr(PartitionCopier, "_may_follow", holds_the_end_back)
    clusters.follow()
    until(lambda: west.committed("app") == {("orders", 0): 2}, "the offsets have followed")
    until(lambda: len(west.records("app-counts-changelog")) > 0, "the state has followed")
    clusters.mirror(west, "failover", "dr", "--newest")
    clusters.send(west, 2)
    count, status = clusters.count(west)
    assert count == 2, "the local copy, which has counted the lost update, is built again"
    assert any(loss in gap and "the store counts lacks the last updates" in gap for gap in status.last_gaps)


@pytest.mark.long
def test_an_application_whose_state_outran_the_copied_offsets_reports_the_repeat(clusters):
    east, west = clusters.east, clusters.west
    clusters.send(east, 0)
    clusters.count(east)
    early = stamped_offset(east)
    clusters.send(east, 1)
    clusters.count(east)
    clusters.follow()
    clusters.mirror(west, "promote", "dr")
    commit(west, early)
    (gap,) = clusters.count(west)[1].last_gaps
    assert "processes their input twice" in gap


@pytest.mark.long
def test_all_go_on_exactly_once_after_a_promotion_and_a_failback(clusters):
    east, west = clusters.east, clusters.west
    clusters.send(east, 0)
    assert clusters.archive(east, "latest") == ([], 0)
    clusters.send(east, 1)
    assert (clusters.archive(east), clusters.count(east)[0]) == (([0, 1], 0), 2)
    query = "CREATE MATERIALIZED VIEW total AS SELECT n, count(*) AS c FROM orders GROUP BY n"
    assert in_process("sql", query, "-b", east.bootstrap).returncode == 0
    clusters.follow()
    for number, (leader, follower) in enumerate(((west, east), (east, west)), 2):
        clusters.mirror(leader, "promote", "dr")
        clusters.send(leader, number)
        assert clusters.archive(leader) == (list(range(number + 1)), 0)
        assert clusters.archive(leader, "latest") == (list(range(1, number + 1)), 0)
        count, status = clusters.count(leader)
        assert (count, status.gaps) == (number + 1, 0)
        assert status.tasks[0].to_restore <= 2, "the local state is kept: only markers are read"
        with Admin(leader.bootstrap) as admin:
            catalog = ViewCatalog(admin, leader.bootstrap)
            views = catalog.definitions()
            assert (list(views), catalog.broken(views.values())) == (["total"], {})
        clusters.mirror(follower, "reverse", "dr", "--from", leader.bootstrap)


@pytest.mark.parametrize(
    ("move", "gaps"), [("failover", 1), pytest.param("promote", 0, marks=pytest.mark.long)]
)
def test_pipelines_whose_positions_are_copied_apart_from_their_output_report_a_failover_once(
    clusters, move, gaps
):
    east, west, folder = clusters.east, clusters.west, clusters.folder
    (folder / "lines.jsonl").write_text('{"n": 0}\n')
    tasks = [
        task_of(
            {"type": "file", "path": str(folder / "lines.jsonl")},
            {"type": "topic", "topic": "orders"},
            folder,
        ),
        task_of({"type": "topic", "topic": "orders"}, {"type": "topic", "topic": "counts"}, folder),
    ]
    assert [drain(east, task).gaps for task in tasks] == [0, 0]
    clusters.follow()
    until(lambda: west.committed(f"connect-{tasks[1].pipeline}"), "the offsets have followed")
    until(lambda: committed(west, f"connect-{tasks[0].pipeline}-offsets"), "the positions have followed")
    until(lambda: committed(west, "counts") and committed(west, "orders"), "the records have followed")
    # At a consistent point, positions and output would agree.
    clusters.mirror(west, move, "dr", *["--newest"] * (move == "failover"))
    assert [drain(west, task).gaps for task in tasks] == [gaps, gaps]
    assert [drain(west, task).gaps for task in tasks] == [0, 0]
    assert values(committed(west, "counts")) == [{"n": 0}]


def copy_orders(clusters, source, target, count):
    """Run the mirror connector until its copy has some records, or it fails. Return the numbers in the copy."""
    text = (
        f'source = {{ type = "mirror", bootstrap = "{source.bootstrap}", topics = "orders" }}\n'
        'sink = { type = "topic" }\n'
    )
    (task,) = parse_pipeline(Path(clusters.folder, "copy.toml"), text).tasks
    with running(target, task) as run:
        until(
            lambda: (
                len(committed(target, "orders")) >= count
                or run.progress.error
                or run.progress.state == "failed"
            ),
            "it has copied",
        )
    assert not run.progress.gaps
    return [value["n"] for value in values(committed(target, "orders"))]


@pytest.mark.long
def test_the_mirror_connector_follows_a_promotion_and_stops_at_a_cut(clusters):
    east, west = clusters.east, clusters.west
    with testing.broker(settings=QUICK) as target:
        copy = partial(copy_orders, clusters, target=target)
        clusters.send(east, 0)
        assert copy(east, count=1) == [0]
        clusters.follow()
        clusters.mirror(west, "promote", "dr")
        clusters.send(west, 1)
        assert copy(west, count=2) == [0, 1]

        clusters.mirror(east, "reverse", "dr", "--from", west.bootstrap)
        until(lambda: len(committed(east, "orders")) == 2, "the records have followed")
        clusters.mirror(east, "pause", "dr")
        clusters.send(west, 2, 3)
        assert copy(west, count=4) == [0, 1, 2, 3]
        clusters.mirror(east, "failover", "dr", "--newest")
        clusters.send(east, 10, 11, 12)
        with pytest.raises(FatalError, match="has lost offsets 3 to 4 of orders-0"):
            copy(east, count=5)
