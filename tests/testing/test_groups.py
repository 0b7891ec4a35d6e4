"""Waiting for a group's assignment, making it rebalance, and stepping the clock past its sessions."""

from contextlib import closing

import pytest
from confluent_kafka import Consumer, TopicPartition

import rafka.testing
from rafka.client import Admin, ShareConsumer
from rafka.core.errors import RafkaError
from rafka.testing.waits import attempts

QUICK = {"group.consumer.heartbeat.interval.ms": 200, "group.consumer.min.heartbeat.interval.ms": 200}
PROTOCOLS = pytest.mark.parametrize("protocol", ["classic", "consumer"])


@pytest.fixture(scope="module", params=["broker", "cluster"])
def kafka(request):
    with getattr(rafka.testing, request.param)(settings=QUICK) as running:
        yield running


class Member:
    """A consumer that starts at the latest offset, with its callbacks and values in `seen`."""

    def __init__(self, kafka, group, topic, protocol="classic"):
        settings = {"bootstrap.servers": kafka.bootstrap, "group.id": group}
        own = {"group.protocol": protocol} if protocol == "consumer" else {"heartbeat.interval.ms": 200}
        if protocol == "cooperative":
            own["partition.assignment.strategy"] = "cooperative-sticky"
        self.consumer = Consumer(settings | own | {"fetch.wait.max.ms": 50, "enable.auto.commit": False})
        self.close, self.seen = self.consumer.close, []
        callbacks = {
            f"on_{name}": lambda _, some, name=name: self.seen.extend([name] if some else [])
            for name in ("assign", "revoke", "lost")
        }
        self.consumer.subscribe([topic], **callbacks)

    def poll(self):
        if (record := self.consumer.poll(0.01)) is not None:
            self.seen.append(record.error() or record.value())

    def sees(self, *expected):
        for _ in attempts(60):
            self.poll()
            if len(self.seen) >= len(expected):
                break
        return self.seen == list(expected)


@PROTOCOLS
def test_a_record_after_the_wait_is_read_even_if_the_start_offset_comes_late(kafka, protocol):
    name = f"late-{protocol}"
    kafka.create_topic(name, 2)
    slow = kafka.fail("ListOffsets", "LEADER_NOT_AVAILABLE", times=2, topic=name)
    with closing(Member(kafka, name, name, protocol)) as member:
        assignment = kafka.wait_for_assignment(name, poll=member.poll, timeout_s=60)
        assert (list(assignment.values()), slow.fired) == ([[(name, 0), (name, 1)]], 2)
        kafka.produce(name, "x", "x")
        assert member.sees("assign", b"x", b"x")


def test_the_fetches_of_another_group_with_the_same_client_id_do_not_count(kafka):
    kafka.create_topic("both")
    with closing(Member(kafka, "one", "both")) as one, closing(Member(kafka, "two", "both")) as two:
        with Admin(kafka.bootstrap) as admin:
            kafka.fail("OffsetFetch", "COORDINATOR_LOAD_IN_PROGRESS", group="two")
            for _ in attempts(60):
                one.poll(), two.poll()
                if one.seen and two.seen and admin.describe_group("two").state == "Stable":
                    break
        with pytest.raises(rafka.testing.WaitTimeout, match="does not fetch both-0"):
            kafka.wait_for_assignment("two", poll=one.poll, timeout_s=0.5)
        kafka.heal()
        kafka.wait_for_assignment("two", poll=lambda: (one.poll(), two.poll()), timeout_s=60)
        with pytest.raises(rafka.testing.WaitTimeout, match="it has 1 of 2 members"):
            kafka.wait_for_assignment("two", 2, timeout_s=0)
    with pytest.raises(rafka.testing.WaitTimeout, match=r"no such group \(groups: .*two"):
        kafka.rebalance("too", timeout_s=0)


def test_another_connections_fetches_do_not_count_for_a_member_that_has_not_taken_its_partition(kafka):
    kafka.create_topic("untaken")
    settings = {"bootstrap.servers": kafka.bootstrap, "group.id": "other", "fetch.wait.max.ms": 50}
    with (
        closing(Consumer(settings)) as other,
        closing(Member(kafka, "untaken", "untaken", "consumer")) as member,
    ):
        other.assign([TopicPartition("untaken", 0, 0)])
        for _ in attempts(60):
            with pytest.raises(rafka.testing.WaitTimeout) as waited:
                kafka.wait_for_assignment("untaken", timeout_s=0.2)
            if "Reconciling" in str(waited.value):
                break
        waited.match("its state is Reconciling")
        kafka.wait_for_assignment("untaken", poll=member.poll, timeout_s=60)
        assert member.seen == ["assign"]


def test_a_cooperative_group_is_not_assigned_while_a_partition_moves(kafka):
    kafka.create_topic("moves", 2)
    with closing(Member(kafka, "moves", "moves", "cooperative")) as one:
        kafka.wait_for_assignment("moves", poll=one.poll, timeout_s=60)
        with closing(Member(kafka, "moves", "moves", "cooperative")) as two:
            for _ in attempts(60):  # the first member is not polled, so it cannot give a partition up
                two.poll()
                with pytest.raises(rafka.testing.WaitTimeout) as waited:
                    kafka.wait_for_assignment("moves", 2, timeout_s=0)
                if "Reconciling" in str(waited.value):
                    break
            waited.match("its state is Reconciling")
            found = kafka.wait_for_assignment("moves", 2, poll=lambda: (one.poll(), two.poll()), timeout_s=60)
            assert sorted(found.values()) == [[("moves", 0)], [("moves", 1)]]


@pytest.mark.parametrize("protocol", ["classic", "cooperative", "consumer"])
def test_a_rebalance_revokes_and_assigns_at_each_member(kafka, protocol):
    name = f"again-{protocol}"
    kafka.create_topic(name, 2)
    with (
        closing(Member(kafka, name, name, protocol)) as one,
        closing(Member(kafka, name, name, protocol)) as two,
    ):

        def poll():
            one.poll(), two.poll()

        kafka.wait_for_assignment(name, 2, poll=poll, timeout_s=60)
        one.seen, two.seen = [], []
        if protocol == "cooperative":  # a member misses a generation
            kafka.fail("SyncGroup", "REBALANCE_IN_PROGRESS", group=name, times=1)
        assignment = kafka.rebalance(name, poll=poll, timeout_s=60)
        assert sorted(assignment.values()) == [[(name, 0)], [(name, 1)]]
        assert one.seen == two.seen == ["revoke", "assign"]


def test_a_share_group_is_awaited_but_cannot_rebalance():
    with (
        rafka.testing.broker(topics={"jobs": 1}) as b,
        ShareConsumer(b.bootstrap, "jobs", group_id="s") as consumer,
    ):
        b.wait_for_assignment("s", poll=lambda: consumer.poll(0.01), timeout_s=60)
        with pytest.raises(RafkaError, match="is a share group"):
            b.rebalance("s", poll=lambda: consumer.poll(0.01), timeout_s=60)
        b.produce("jobs", "x")
        assert [one.value for one in consumer.poll(60)] == [b"x"]


@PROTOCOLS
def test_a_member_rejoins_after_steps_that_empty_and_delete_its_group(kafka, protocol):
    name = f"steps-{protocol}"
    kafka.create_topic(name)
    with closing(Member(kafka, name, name, protocol)) as member:
        kafka.wait_for_assignment(name, poll=member.poll, timeout_s=60)
        kafka.advance(seconds=50)
        kafka.advance(days=8)
        for _ in attempts(60):
            member.poll()
            if len(member.seen) >= 3:
                break
        assert member.seen[:3] == ["assign", "lost", "assign"]


@PROTOCOLS
def test_offsets_count_their_age_from_the_end_of_the_step_that_removes_the_member(kafka, protocol):
    name = f"kept-{protocol}"
    kafka.create_topic(name)
    with closing(Member(kafka, name, name, protocol)) as member:
        kafka.wait_for_assignment(name, poll=member.poll, timeout_s=60)
        kafka.produce(name, "x")
        assert member.sees("assign", b"x")
        member.consumer.commit(asynchronous=False)
        kafka.advance(days=8)
        kafka.advance(days=1)
        assert kafka.committed(name) == {(name, 0): 1}
