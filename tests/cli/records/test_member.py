"""`consume` in a group: what it commits, and its membership and locks while its output blocks."""

import os
import select
import signal

import pytest

from rafka import testing
from rafka.cli.network import retry
from rafka.cli.records import member, session, share
from rafka.cli.records.output import WRITE_RECORDS, RecordPrinter
from rafka.client import ShareConsumer
from rafka.client.group.member import ConsumerMembership
from tests.cli.process import Background, until
from tests.cli.records.polls import between_polls

VALUES = [str(number) for number in range(3 * WRITE_RECORDS)]


@pytest.fixture
def broker():
    with testing.broker(topics={"t": 1}) as broker:
        yield broker


@pytest.fixture
def bootstrap(broker):
    return broker.bootstrap


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch):
    monkeypatch.setattr(member, "HEARTBEAT_S", 0.02)
    monkeypatch.setattr(member, "COMMIT_CHECK_S", 0.02)
    monkeypatch.setattr(share, "RENEW_S", 0.02)


def while_blocked(monkeypatch, *steps):
    """Run a step before each write, as if the reader of the output took that long."""
    pending, write = list(steps), RecordPrinter._write

    def blocked_write(*arguments):
        if pending and (step := pending.pop(0)):
            step()
        write(*arguments)

    monkeypatch.setattr(RecordPrinter, "_write", blocked_write)


def calls_of(monkeypatch, owner, name):
    """Return the arguments and the result of each call of a method, as the calls end."""
    calls, real = [], getattr(owner, name)

    def recorded(self, first, *rest, **options):
        calls.append((first, answer := real(self, first, *rest, **options)))
        return answer

    monkeypatch.setattr(owner, name, recorded)
    return calls


def wait_for_more(count, more):
    wanted = count() + more
    until(lambda: count() >= wanted, "the thread works while the output blocks")


def heartbeats_of(monkeypatch):
    calls = calls_of(monkeypatch, ConsumerMembership, "_handle_heartbeat")
    return lambda: [0 if beat.error is None else beat.error.code for beat, _ in calls]


@pytest.mark.parametrize("columns", [[], ["-f", r"%s\n"]])
def test_a_member_outlasts_its_session_and_commits_while_its_output_blocks(broker, run, monkeypatch, columns):
    def pause():
        for _ in range(4):
            broker.advance(seconds=member.SESSION_MS / 3000)
            wait_for_more(lambda: len(heartbeats()), 2)
        until(lambda: broker.committed("g") == {("t", 0): WRITE_RECORDS}, "the first write is committed")

    run("produce", "t", *VALUES)
    heartbeats = heartbeats_of(monkeypatch)
    monkeypatch.setattr(member, "COMMIT_S", 0)
    while_blocked(monkeypatch, None, pause)
    result = run("consume", "t", "-g", "g", "-e", *columns)
    assert (result.stdout.split(), result.stderr, set(heartbeats())) == (VALUES, "", {0})
    assert broker.committed("g") == {("t", 0): len(VALUES)}


def test_a_rebalance_interrupts_a_batch_and_repeats_nothing(broker, run, monkeypatch):
    def rebalance():
        broker.fail("Heartbeat", "REBALANCE_IN_PROGRESS", times=1)
        until(lambda: broker.committed("g") == {("t", 0): WRITE_RECORDS}, "the member commits at once")

    run("produce", "t", *VALUES)
    joins = calls_of(monkeypatch, member.GroupSession, "join")
    monkeypatch.setattr(member, "COMMIT_S", float("inf"))
    while_blocked(monkeypatch, None, rebalance, lambda: joins.append("third write"))
    result = run("consume", "t", "-g", "g", "-e")
    assert (result.stdout.split(), result.stderr, joins.index("third write")) == (VALUES, "", 2)


def test_a_member_that_was_dropped_says_so_and_goes_on_where_it_was(broker, run, monkeypatch):
    def drop():
        broker.fail("Heartbeat", "UNKNOWN_MEMBER_ID", times=1)
        until(lambda: any(heartbeats()), "the member learns of it")
        broker.advance(seconds=member.SESSION_MS / 500)

    run("produce", "t", *VALUES)
    heartbeats = heartbeats_of(monkeypatch)
    while_blocked(monkeypatch, drop)
    result = run("consume", "t", "-g", "g", "-e")
    assert result.stdout.split() == VALUES
    assert "warning: group g has gone on without this member" in result.stderr
    assert broker.committed("g") == {("t", 0): len(VALUES)}


@pytest.mark.parametrize(("ending", "code"), [(lambda: None, 1), (lambda: signal.raise_signal(15), 143)])
def test_a_lost_last_commit_is_reported(broker, run, monkeypatch, ending, code):
    run("produce", "t", *VALUES)
    monkeypatch.setattr(member, "COMMIT_S", float("inf"))
    while_blocked(monkeypatch, lambda: broker.fail("OffsetCommit", "ILLEGAL_GENERATION"), ending)
    result = run("consume", "t", "-g", "g", "-e", code=code)
    assert "printed records will be read again" in result.stderr


def test_a_closed_pipe_commits_the_writes_before_it(broker, run, monkeypatch):
    def close():
        raise BrokenPipeError

    run("produce", "t", *VALUES)
    monkeypatch.setattr("rafka.cli.main.forget_output", lambda: None)
    while_blocked(monkeypatch, None, close)
    run("consume", "t", "-g", "g", "-e", code=141)
    assert broker.committed("g") == {("t", 0): WRITE_RECORDS}


def test_a_refused_heartbeat_ends_the_command(broker, run):
    broker.fail("Heartbeat", "GROUP_AUTHORIZATION_FAILED")
    assert "Error: g: " in run("consume", "t", "-g", "g", code=1).stderr


def test_an_idle_member_retries_heartbeats_only_within_the_limit(broker, run, monkeypatch):
    monkeypatch.setattr(retry, "OUTAGE_S", 0.2)
    between_polls(monkeypatch, lambda: broker.fail("Heartbeat", "COORDINATOR_NOT_AVAILABLE"))
    assert "Error: g: " in run("consume", "t", "-g", "g", "--timeout", 10, code=1).stderr


def test_a_member_outlasts_failed_heartbeats_within_the_limit(broker, run, monkeypatch):
    def outage():
        broker.fail("Heartbeat", "COORDINATOR_NOT_AVAILABLE", times=2)
        until(lambda: any(heartbeats()) and heartbeats()[-1] == 0, "heartbeats succeed again")
        monkeypatch.setattr(retry, "OUTAGE_S", 0)  # an outage that has ended no longer counts
        wait_for_more(lambda: len(heartbeats()), 3)
        broker.produce("t", "a")

    heartbeats = heartbeats_of(monkeypatch)
    between_polls(monkeypatch, outage)
    assert run("consume", "t", "-g", "g", "-n", 1).stdout == "a\n"


def replace_topic(broker, run):
    run("topic", "delete", "t", "--force")
    broker.create_topic("t")
    broker.produce("t", *"wxyz")


def test_no_offset_is_committed_to_a_new_topic_of_the_same_name(broker, run, monkeypatch):
    def replace():
        replace_topic(broker, run)
        (group_session,) = sessions
        cached = group_session.machine.cluster.topology
        old_id = cached.topic_id("t")
        group_session.refresh_metadata()
        until(lambda: cached.topic_id("t") != old_id, "the member's client knows the new topic")

    sessions, join = [], member.GroupSession.join
    monkeypatch.setattr(member.GroupSession, "join", lambda *args: sessions.append(args[0]) or join(*args))
    monkeypatch.setattr(member, "COMMIT_S", float("inf"))
    broker.produce("t", "a", "b")
    while_blocked(monkeypatch, replace)
    assert run("consume", "t", "-g", "g", "--from-beginning", "-n", 2).stdout == "a\nb\n"
    assert broker.committed("g") == {}


def test_a_lost_commit_is_not_carried_over_to_a_new_topic_of_the_same_name(broker, run, monkeypatch):
    def replace():
        replace_topic(broker, run)
        broker.heal()

    broker.produce("t", "a", "b")
    broker.fail("OffsetCommit", "REBALANCE_IN_PROGRESS")
    steps, join = [lambda: None, replace], member.GroupSession.join

    def join_after_step(*args):
        if steps:
            steps.pop(0)()
        return join(*args)

    monkeypatch.setattr(member.GroupSession, "join", join_after_step)
    assert run("consume", "t*", "-g", "g", "-n", 4, "--timeout", 10, "-f", "%s").stdout == "wxyz"


def test_a_topic_that_is_replaced_while_the_member_starts_is_read_from_its_beginning(
    broker, run, monkeypatch
):
    broker.produce("t", "a", "b")
    starts, pending = session.PollLoop.starts, [True]

    def starts_and_replace(poll_loop, partitions):
        positions = starts(poll_loop, partitions)
        if pending and pending.pop():
            replace_topic(broker, run)
            poll_loop.consumer.cluster.learn()  # as a look-up does when it retries
        return positions

    monkeypatch.setattr(session.PollLoop, "starts", starts_and_replace)
    assert run("consume", "t*", "-g", "g", "-n", 4, "--timeout", 10, "-f", "%s").stdout == "wxyz"
    assert broker.committed("g") == {("t", 0): 4}


@pytest.mark.parametrize("start", [[], ["--last", 1], ["--since", "1h"]])
def test_a_run_that_reads_nothing_loses_no_record_before_the_next(run, start):
    assert run("consume", "t", "-g", "cron", "--timeout", 0, *start).stdout == ""
    run("produce", "t", "a", "b")
    assert run("consume", "t", "-g", "cron", "-n", 2, "--timeout", 30, *start).stdout == "a\nb\n"


def test_the_start_is_committed_before_anything_can_end_the_run(broker, run, monkeypatch):
    run("produce", "t", "old")
    seen = []
    between_polls(monkeypatch, lambda: seen.append(broker.committed("g")))
    run("consume", "t", "-g", "g", "--since", "2999-01-01", "--timeout", 0)
    assert seen == [{("t", 0): 1}]


def test_a_new_group_starts_at_the_beginning_and_reports_deleted_records_once(run):
    run("produce", "t", *"abcde")
    assert run("consume", "t", "-g", "g", "-n", 1, "--timeout", 10).stdout == "a\n"
    run("topic", "trim", "t", "-p", 0, "--offset", 3)
    result = run("consume", "t", "-g", "g", "-n", 1, code=3)
    assert result.stdout == "d\n"
    assert "t-0 offsets 1 to 2" in result.stderr
    assert run("consume", "t", "-g", "g", "-e").stdout == "e\n"


def test_a_share_member_renews_its_locks_while_its_output_blocks(broker, run, monkeypatch):
    def pause():
        for _ in range(4):
            broker.advance(seconds=10)
            wait_for_more(lambda: len(renewals), 4)

    run("produce", "t", "a", "b")
    run("group", "config", "g", "--set", "share.auto.offset.reset=earliest")
    renewals = calls_of(monkeypatch, ShareConsumer, "renew")
    while_blocked(monkeypatch, pause)
    result = run("consume", "t", "--share", "g", "-n", 2)
    assert (result.stdout, result.stderr) == ("a\nb\n", "")


def test_lost_last_acknowledgements_are_an_error(broker, run, monkeypatch):
    run("produce", "t", "a")
    run("group", "config", "g", "--set", "share.auto.offset.reset=earliest")
    while_blocked(monkeypatch, lambda: broker.fail("ShareAcknowledge", "INVALID_RECORD_STATE"))
    assert "the records may come again" in run("consume", "t", "--share", "g", "-n", 1, code=1).stderr


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP], ids=lambda one: one.name)
def test_a_signal_ends_a_member_whose_pipe_is_full(broker, run, number):
    def handle_signal():
        signal.signal(number, signal.SIG_DFL)  # the tests may run with it ignored

    run("produce", "t", stdin="".join(f"{count:09}\n" for count in range(200_000)))
    reader, writer = os.pipe()
    words = "consume", "t", "-g", "g", "--from-beginning"
    with (
        os.fdopen(reader, "rb") as pipe,
        Background(broker, *words, stdout=writer, preexec_fn=handle_signal) as process,
    ):
        with os.fdopen(writer, "wb") as end:
            until(lambda: not select.select([], [end], [], 0)[1], "the pipe is full")
        process.send_signal(number)
        assert (process.wait(60), process.stderr.read()) == (128 + number, "")
        printed = pipe.read().count(b"\n")
    assert printed - WRITE_RECORDS <= broker.committed("g")["t", 0] <= printed
    assert "Empty" in run("group", "list").stdout
