"""The process pool runs every task, and reports a killed worker."""

import os
import signal

import pytest

from rafka.core.errors import RafkaError
from rafka.sim.runs.process_pool import spread


def square(number: int) -> int:
    return number * number


def square_or_die(number: int) -> int:
    if number == 29:  # the last: a pool that breaks during a `submit` may lose that task
        os.kill(os.getpid(), signal.SIGKILL)  # as the OOM killer does
    return number * number


@pytest.mark.parametrize("jobs", [1, 2])
def test_everything_is_done_once(jobs: int) -> None:
    assert sorted(spread(square, range(30), jobs)) == [number * number for number in range(30)]


def test_a_killed_process_is_an_error_and_no_waiting_for_ever() -> None:
    with pytest.raises(RafkaError, match="one of the processes was killed"):
        list(spread(square_or_die, range(30), 2))
