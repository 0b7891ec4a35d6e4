"""Streams groups on a whole node. tests/jvm/differential compares epochs and error codes with Apache Kafka's."""

import errno
from random import Random

import pytest

from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.streams_group_heartbeat_request import Endpoint, TaskOffset
from rafka.core.api.streams_group_topology_description_update_request import (
    StreamsGroupTopologyDescriptionUpdateRequest,
    TopologyDescription,
    TopologyDescriptionNode,
    TopologyDescriptionSubtopology,
)
from rafka.core.coordinator.group.streams.tasks import ACTIVE, STANDBY
from rafka.core.coordinator.group.streams.topology import StreamsStatus
from rafka.core.errors import ErrorCode
from rafka.core.recording.frozen import freeze
from tests.core.coordinator.group.streams.thread import StreamThread, describe, stateful
from tests.core.node.world import World


class Application:
    """A broker with the topic "app", and a client of it that survives restarts."""

    def __init__(self, partitions=2, **settings):
        self.world = World(**{"group_streams_assignment_interval_ms": "0"} | settings)
        if partitions:
            self.world.create("app", partitions=partitions)
        self.ask(FindCoordinatorRequest(coordinator_keys=["app"]))

    def ask(self, request, version=None):
        return self.world.connect().ask(request, version)

    def thread(self, member_id, **fields):
        return StreamThread(self, "app", member_id, **fields)

    def settle(self, *threads):
        for thread in threads * 5:
            thread.beat()
        assert describe(self, "app").group_state == "Stable"


def statuses(response):
    return {one.status_code: one.status_detail for one in response.status}


def test_tasks_wait_for_the_source_topic_and_for_the_internal_topics_that_the_broker_creates():
    app = Application(0)
    thread = app.thread("a")
    assert list(statuses(thread.beat())) == [StreamsStatus.MISSING_SOURCE_TOPICS]
    assert describe(app, "app").group_state == "NotReady"
    app.world.create("app", partitions=3)
    assert list(statuses(thread.beat())) == [StreamsStatus.MISSING_INTERNAL_TOPICS]
    assert (statuses(thread.beat()), len(thread.tasks)) == ({}, 3)
    assert app.world.node.image.own_config("app-changelog") == {"cleanup.policy": "compact"}
    assert describe(app, "app").topology.subtopologies[0].state_changelog_topics[0].partitions == 3


def test_members_learn_why_an_internal_topic_cannot_be_created():
    thread = Application().thread("a", topology=stateful("app", replication_factor=3))
    thread.beat()
    assert "replication factor" in statuses(thread.beat())[StreamsStatus.MISSING_INTERNAL_TOPICS]


def test_a_task_moves_only_after_its_revocation_and_an_old_epoch_commits_only_what_it_kept():
    app = Application(group_streams_num_standby_replicas="1")
    first, second = app.thread("a"), app.thread("b")
    app.settle(first)
    old = first.epoch
    for thread in (second, first, second):
        thread.beat()
    assert (first.tasks, second.tasks) == ({("0", 0): ACTIVE, ("0", 1): STANDBY}, {("0", 0): STANDBY})
    app.settle(first, second)
    assert second.tasks == {("0", 0): STANDBY, ("0", 1): ACTIVE}
    assert [first.commit(index, old) for index in (0, 1)] == [0, ErrorCode.STALE_MEMBER_EPOCH]


@pytest.mark.parametrize(("is_revoking", "timeout_ms"), [(False, 45_000), (True, 30_000)])
def test_a_silent_or_slow_member_is_removed_also_after_a_restart(is_revoking, timeout_ms):
    app = Application()
    first, second = app.thread("a"), app.thread("b")
    app.settle(first)
    second.beat()
    if is_revoking:
        first.send()
    app.world.restart()
    for wait_ms, count in ((timeout_ms - 1, 0), (2, 2)):
        app.world.wait(wait_ms)
        second.beat()
        assert len(second.tasks) == count
    assert first.beat().error_code == ErrorCode.UNKNOWN_MEMBER_ID


def test_a_static_member_passes_its_tasks_on_without_a_rebalance():
    app = Application(group_streams_max_size="1")
    first, second = (app.thread(name, instance_id="i", process_id="p") for name in "ab")
    app.settle(first)
    assert second.beat().error_code == ErrorCode.UNRELEASED_INSTANCE_ID
    assert app.thread("c").beat().error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    first.send(member_epoch=-2)
    second.beat()
    assert (second.epoch, second.tasks) == (first.epoch, first.tasks)
    assert first.beat().error_code == ErrorCode.FENCED_INSTANCE_ID


@pytest.mark.parametrize("setting", ["initial_rebalance_delay", "assignment_interval"])
def test_a_delayed_assignment_goes_to_the_members_with_state(setting):
    app = Application(**{f"group_streams_{setting}_ms": "3000"})
    first, second = app.thread("a"), app.thread("b")
    first.beat()
    response = second.beat(task_offsets=[TaskOffset(subtopology_id="0", partition=0, offset=5)])
    assert (list(statuses(response)), second.tasks) == ([StreamsStatus.ASSIGNMENT_DELAYED], {})
    app.world.wait(3000)
    app.settle(first, second)
    assert second.tasks == {("0", 0): ACTIVE}


def test_endpoints_are_sent_until_a_member_has_the_current_list():
    app = Application()
    first, second = (app.thread(name, user_endpoint=Endpoint(host=name, port=80)) for name in "ab")
    app.settle(first, second)
    told = first.beat()
    hosts = [
        (one.user_endpoint.host, one.active_partitions[0].partitions)
        for one in told.partitions_by_user_endpoint
    ]
    assert hosts == [("a", [0]), ("b", [1])]
    app.world.restart()
    known = {"endpoint_information_epoch": told.endpoint_information_epoch}
    assert first.beat(**known).partitions_by_user_endpoint is None
    second.beat(member_epoch=-1)
    assert len(first.beat(**known).partitions_by_user_endpoint) == 1


def test_a_shutdown_lasts_until_the_group_is_empty():
    app = Application(group_streams_rack_aware_assignment_tags="zone")
    first, second = app.thread("a"), app.thread("b")
    app.settle(first, second)
    first.beat(member_epoch=-1, shutdown_application=True)
    assert StreamsStatus.SHUTDOWN_APPLICATION in statuses(second.beat())
    second.beat(member_epoch=-1)
    assert list(statuses(first.beat())) == [StreamsStatus.MISSING_CLIENT_TAGS]


def test_one_member_is_asked_for_the_description_of_the_topology():
    app = Application()
    assert [app.thread(name).beat().topology_description_required for name in "ab"] == [True, False]
    parts = [TopologyDescriptionSubtopology(nodes=[TopologyDescriptionNode(name="count", node_type=2)])]
    update = StreamsGroupTopologyDescriptionUpdateRequest(
        group_id="app", member_id="a", topology_description=TopologyDescription(subtopologies=parts)
    )
    assert app.ask(update).error_code == 0
    described = describe(app, "app", include_topology_description=True)
    assert described.topology_description.subtopologies[0].nodes[0].name == "count"


def test_another_topology_needs_the_group_to_be_deleted():
    app = Application()
    old, new = app.thread("a"), app.thread("b", topology=stateful("other"))
    old.beat()
    assert new.beat().error_code == ErrorCode.INVALID_REQUEST
    old.beat(member_epoch=-1)
    assert app.ask(DeleteGroupsRequest(groups_names=["app"])).results[0].error_code == 0
    assert new.beat().error_code == 0


@pytest.mark.parametrize(
    "setting",
    [{"features_auto_upgrade_enable": "false"}, {"group_coordinator_rebalance_protocols": "classic"}],
)
def test_disabled_streams_groups_are_refused(setting):
    assert Application(**setting).thread("a").beat().error_code == ErrorCode.UNSUPPORTED_VERSION


@pytest.mark.parametrize("seed", range(15))
def test_replicas_never_collide_and_the_group_settles_despite_lost_responses_and_failed_writes(seed):
    app, chance = Application(7, group_streams_num_standby_replicas="1"), Random(seed)
    threads = [app.thread(f"m{n}", process_id=f"p{n % 3}") for n in range(5)]
    for thread in chance.choices(threads, k=120):
        (action,) = chance.choices(["beat", "lose", "leave", "fail", "crash"], [30, 8, 4, 1, 1])
        if action == "crash":
            before = describe(app, "app")
            app.world.restart(chance)
            assert describe(app, "app") == before
        elif action == "fail":
            before = describe(app, "app")
            app.world.disk.fail("write", errno.ENOSPC)
            assert app.thread("unlucky").beat().error_code
            app.world.wait(1500)
            assert describe(app, "app") == before
        else:
            (thread.send if action == "lose" else thread.beat)(
                **{"member_epoch": -1} if action == "leave" else {}
            )
        active = [task for one in threads for task, role in one.tasks.items() if role == ACTIVE]
        placed = [(task, one.joining["process_id"]) for one in threads for task in one.tasks]
        assert (len(set(active)), len(set(placed))) == (len(active), len(placed))
    app.settle(*threads)
    assert sorted(role for one in threads for role in one.tasks.values()) == [ACTIVE] * 7 + [STANDBY] * 7
    assert freeze(app.world.server, app.world.chance)
