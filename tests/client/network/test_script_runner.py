"""A script whose condition holds goes on without waiting for another event."""

from rafka.client.network.script_runner import ScriptRunner
from rafka.client.outputs import ClientOutbox
from rafka.client.script import Sleep, Until
from rafka.core.time_units import MS
from rafka.core.types import Now

START, LATER = Now(0, 0), Now(5 * MS, 5)


def wait_for(condition):
    yield Until(condition)


def test_a_condition_that_already_holds_is_due_at_once():
    scripts = ScriptRunner(None, ClientOutbox())
    waiting = scripts.run(wait_for(lambda: True), START, "waiting")
    assert scripts.deadline() <= START.mono
    scripts.tick(START)
    assert waiting.is_done


def test_so_is_one_that_a_later_script_fulfils_in_the_same_tick():
    def sleep():
        yield Sleep(5)

    scripts = ScriptRunner(None, ClientOutbox())
    waiting = scripts.run(wait_for(lambda: sleeping.is_done), START, "waiting")
    sleeping = scripts.run(sleep(), START, "sleeping")
    assert scripts.deadline() == LATER.mono
    scripts.tick(LATER)
    assert scripts.deadline() <= LATER.mono
    scripts.tick(LATER)
    assert waiting.is_done
