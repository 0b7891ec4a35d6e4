"""The purgatory starts its timers lazily, and behaves as if every request had one from the start."""

from random import Random
from types import SimpleNamespace

import pytest

from rafka.core.machine import NEVER
from rafka.core.node.purgatory import Purgatory
from rafka.core.time_units import MS
from rafka.core.types import Now


class CheckedPurgatory:
    """A purgatory, and as its model a plain table of the time at which each ticket is due."""

    def __init__(self, rng):
        self.rng, self.now = rng, Now(0, 0)
        self.purgatory = Purgatory()
        self.due_at = {}
        self.last_ticket = 0
        self.expired = []

    def park(self):
        timeout_ms = self.rng.choice([0, 1, 5, 5, 20])
        self.last_ticket = self.purgatory.park(
            SimpleNamespace(ticket=0), self.on_timeout, self.now, timeout_ms
        )
        self.due_at[self.last_ticket] = self.now.mono + timeout_ms * MS

    def on_timeout(self, request, _now):
        del self.due_at[request.ticket]
        self.expired.append(request.ticket)
        if self.rng.random() < 0.3:
            self.park()  # as a produce does while it waits for the disk

    def finish(self):
        ticket = self.rng.choice([self.last_ticket, *self.due_at])
        assert self.purgatory.finish(ticket) == (self.due_at.pop(ticket, None) is not None)
        assert self.purgatory.find(ticket) is None

    def pass_time(self):
        self.now = Now(self.now.mono + self.rng.choice([1, MS - 1, MS, 4 * MS]), 0)

    def tick(self):
        due = [ticket for ticket, due_at in self.due_at.items() if due_at <= self.now.mono]
        self.expired.clear()
        self.purgatory.tick(self.now)
        assert sorted(self.expired) == due
        assert due or self.purgatory.deadline() > self.now.mono, "the node would spin"

    def check(self):
        assert [request.ticket for request in self.purgatory.all()] == list(self.due_at)
        if self.due_at:
            assert self.purgatory.deadline() <= min(self.due_at.values())
        else:
            assert self.purgatory.deadline() == NEVER


@pytest.mark.parametrize("seed", range(5))
def test_each_request_times_out_once_at_the_first_tick_after_its_deadline(seed):
    rng = Random(seed)
    checked = CheckedPurgatory(rng)
    steps = [checked.park, checked.finish, checked.pass_time, checked.tick]
    for step in rng.choices(steps, weights=[1 + seed, 2, 2, 2], k=2000):
        step()
        checked.check()


def test_the_deadline_of_an_answered_request_does_not_keep_the_node_awake():
    purgatory, expired = Purgatory(), []
    tickets = [
        purgatory.park(
            SimpleNamespace(ticket=0), lambda request, _: expired.append(request), Now(0, 0), timeout_ms
        )
        for timeout_ms in (1, 500)
    ]
    purgatory.finish(tickets[0])
    purgatory.tick(Now(MS, 0))
    assert (expired, purgatory.deadline()) == ([], 500 * MS)
