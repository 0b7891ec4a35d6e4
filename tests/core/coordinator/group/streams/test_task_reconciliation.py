"""A member's steps towards its target assignment."""

import pytest

from rafka.core.coordinator.group.streams.reconciliation import STABLE, MemberTasks, reconciled
from rafka.core.coordinator.group.streams.tasks import ACTIVE, STANDBY, WARMUP

TASK = "0", 0
PROMOTED = MemberTasks(5, 4, STABLE, {TASK: ACTIVE}, {}, {TASK: 5})


def step(current, target, owned):
    return reconciled(current, target, 6, owned, lambda *_: False)


@pytest.mark.parametrize("role", [ACTIVE, STANDBY, WARMUP])
def test_a_lost_task_is_held_in_whatever_role_the_member_still_runs_it(role):
    told = step(PROMOTED, {}, {TASK: role})
    assert (told.epoch, told.assigned, list(told.held())) == (5, {}, [TASK])
    assert step(told, {}, {TASK: role}) == told
    done = step(told, {}, {})
    assert (done.epoch, done.state, done.held()) == (6, STABLE, {})


def test_a_demoted_task_is_revoked_once_it_runs_as_a_standby():
    target = {TASK: STANDBY}
    told = step(PROMOTED, target, {TASK: ACTIVE})
    assert (told.epoch, told.held()) == (5, {TASK: ACTIVE})
    done = step(told, target, target)
    assert (done.epoch, done.state, done.held()) == (6, STABLE, target)
