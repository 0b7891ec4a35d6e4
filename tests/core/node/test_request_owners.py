"""`RetriedRequest` and `RequestGroup`, with an outbox in place of the network."""

import pytest

from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.backoff import Backoff
from rafka.core.events import Unanswered
from rafka.core.machine import Outbox
from rafka.core.node import channels
from rafka.core.node.request_group import RequestGroup
from rafka.core.node.retried_request import RetriedRequest
from rafka.core.time_units import MS, SECOND
from rafka.core.types import Now

START = Now(0, 0)


def send(out, asker):
    return channels.BARRIER.send(out, asker, ("peer", 9093), ApiVersionsRequest())


class RetryingSender:
    """Takes the outcome "ok" for a success, and retries after any other."""

    def __init__(self):
        self.out = Outbox()
        self.now = START
        self.warnings = []
        self.request = RetriedRequest(self.out, Backoff(10, 1000), self.attempt, self.judge, self.warn)
        self.attempt(START)

    def attempt(self, _now):
        self.token = send(self.out, self.request.begin())

    def judge(self, event, now):
        if event.reason == "ok":
            self.request.succeeded()
        else:
            self.request.retry(event.reason, now)

    def warn(self, reason):
        self.warnings.append((self.now.mono // SECOND, reason))

    def answer(self, outcome):
        self.out.answer(Unanswered(self.token, outcome), self.now)

    def fail_and_wait(self):
        """Let the attempt fail, wait for the next one, and return the pause in milliseconds."""
        self.answer("down")
        pause_ns = self.out.alarms.next() - self.now.mono
        self.now = self.now.at(self.now.mono + pause_ns)
        (alarm,) = self.out.alarms.pop_due(self.now.mono)
        alarm(self.now)
        return pause_ns // MS


def test_pauses_grow_until_an_attempt_succeeds():
    sender = RetryingSender()
    assert [sender.fail_and_wait() for _ in range(3)] == [10, 20, 40]
    sender.answer("ok")
    assert sender.request.is_idle
    sender.attempt(sender.now)
    assert sender.fail_and_wait() == 10


def test_a_request_is_not_idle_while_it_is_in_flight_or_pausing():
    sender = RetryingSender()
    assert (sender.request.is_idle, sender.request.is_pausing) == (False, False)
    sender.answer("down")
    assert (sender.request.is_idle, sender.request.is_pausing) == (False, True)


def test_only_lasting_failures_cause_warnings():
    sender = RetryingSender()
    while sender.now.mono < 400 * SECOND:
        sender.fail_and_wait()
    assert sender.warnings == [(30, "down"), (330, "down")]


@pytest.mark.parametrize("is_in_flight", [True, False])
def test_a_stopped_request_makes_no_further_attempt(is_in_flight):
    sender = RetryingSender()
    if is_in_flight:
        sender.request.stop()
        sender.answer("down")
    else:
        sender.answer("down")
        sender.request.stop()
    assert sender.out.alarms.next() is None


class GroupSender:
    def __init__(self, *subjects):
        self.out = Outbox()
        self.group = RequestGroup()
        self.outcomes = []
        self.tokens = [self.ask(subject) for subject in subjects]

    def ask(self, subject):
        return send(self.out, self.group.expect(subject, self.take))

    def take(self, subject, event, _now):
        self.outcomes.append((subject, event.reason, self.group.subjects()))

    def answer(self, token, outcome):
        self.out.answer(Unanswered(token, outcome), START)


def test_each_outcome_comes_with_its_subject_and_the_last_finds_the_group_empty():
    sender = GroupSender("a", "b", "a")
    assert len(sender.group) == 3
    for index in (2, 0, 1):
        sender.answer(sender.tokens[index], f"outcome {index}")
    assert sender.outcomes == [
        ("a", "outcome 2", ["a", "b"]),
        ("a", "outcome 0", ["b"]),
        ("b", "outcome 1", []),
    ]
    assert not sender.group


def test_the_late_outcome_of_a_cancelled_request_is_not_taken_for_that_of_its_successor():
    sender = GroupSender("a", "b")
    sender.group.cancel("a")
    successor = sender.ask("a")
    sender.answer(sender.tokens[0], "late")
    sender.answer(successor, "new")
    assert sender.outcomes == [("a", "new", ["b"])]


def test_no_outcome_is_delivered_after_all_are_cancelled():
    sender = GroupSender("a", "b")
    sender.group.cancel_all()
    for token in sender.tokens:
        sender.answer(token, "late")
    assert sender.outcomes == []
