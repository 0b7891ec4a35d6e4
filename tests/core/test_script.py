"""Scripts: one effect out, one answer in, the result handed to the parent."""

from rafka.core.effects import Read, Truncate
from rafka.core.events import Done, Failed, Loaded
from rafka.core.machine import Outbox
from rafka.core.script import GiveWay, Script, effects_of, run, run_inline, wait_until
from rafka.core.types import File, MonoNs, Now, Token, WallMs

NOW = Now(MonoNs(0), WallMs(0))
LOG = File("orders-0/00000000000000000000.log")


def length_of(file: File, step: int) -> Script[int]:
    """Count the bytes of a file; -1 when it cannot be read."""
    position = 0
    while True:
        done = yield Read(file, position, step)
        if isinstance(done, Failed):
            return -1
        assert isinstance(done, Loaded)
        position += len(done.data)
        if len(done.data) < step:
            return position


def test_a_script_asks_goes_on_with_the_answer_and_hands_its_result_to_its_parent() -> None:
    out = Outbox()
    results = []
    running = run(length_of(LOG, 4), out, lambda result, _: results.append(result))
    assert out.drain() == [Read(LOG, 0, 4, Token(1))]
    assert out.route(Loaded(LOG, Token(1), b"abcd"), NOW)
    assert out.drain() == [Read(LOG, 4, 4, Token(2))]
    assert not running.finished
    assert out.route(Loaded(LOG, Token(2), b"ef"), NOW)
    assert out.moved == [running]
    assert (running.finished, results) == (True, [])
    running.deliver(NOW)
    assert results == [6]


def test_a_failure_is_an_answer_like_any_other() -> None:
    out = Outbox()
    running = run(length_of(LOG, 4), out)
    out.route(Failed(LOG, Token(1), "read", 5, "Input/output error"), NOW)
    assert running.result == -1


def test_the_effect_that_a_script_yields_is_not_changed_under_its_hands() -> None:
    kept = Truncate(LOG, 10)

    def cut() -> Script[None]:
        yield kept

    out = Outbox()
    run(cut(), out)
    assert out.drain() == [Truncate(LOG, 10, Token(1))]
    assert kept == Truncate(LOG, 10)


def test_a_script_without_effects_finishes_at_once() -> None:
    def nothing() -> Script[str]:
        return "ready"
        yield Truncate(LOG, 0)

    out = Outbox()
    running = run(nothing(), out)
    assert (out.effects, out.moved, running.result) == ([], [running], "ready")


def test_a_cancelled_script_ignores_the_answer_under_way() -> None:
    out = Outbox()
    running = run(length_of(LOG, 4), out)
    running.cancel()
    assert out.route(Done(LOG, Token(1)), NOW)
    assert (out.moved, running.finished, running.result) == ([], True, None)


def test_an_inline_script_hands_over_its_result_with_the_last_completion() -> None:
    out, results = Outbox(), []
    run_inline(length_of(LOG, 4), out, lambda *args: results.append(args), NOW)
    assert results == []
    later = Now(MonoNs(5), WallMs(5))
    out.route(Loaded(LOG, Token(1), b"ab"), later)
    assert (results, out.moved) == ([(2, later)], [])


def test_an_inline_script_without_effects_hands_over_its_result_at_once() -> None:
    out, results = Outbox(), []
    running = run_inline((effect for effect in ()), out, lambda *args: results.append(args), NOW)
    assert (results, out.moved, running.finished) == ([(None, NOW)], [], True)


def test_a_script_that_gives_way_does_no_io_and_goes_on_when_the_scheduler_has_room() -> None:
    def script() -> Script[str]:
        yield GiveWay()
        return "done"

    out = Outbox()
    out.scheduler.budget_ns = 1
    running = run(script(), out)
    for alarm in out.alarms.pop_due(NOW.mono):
        alarm(NOW)
    assert (running.finished, out.effects) == (False, []), "its step has used up the turn"
    for step in out.scheduler.due_steps():
        step(NOW)
    assert running.result == "done"
    assert list(effects_of(script())) == []


def test_scripts_that_wait_for_a_lock_get_it_in_order_and_without_io() -> None:
    holders: list[str] = []

    def locked(name: str) -> Script[None]:
        yield from wait_until(lambda: not holders)
        holders.append(name)
        try:
            yield Read(File(name), 0, 1)
        finally:
            holders.remove(name)

    out = Outbox()
    _, second, third, fourth = (run(locked(name), out) for name in "abcd")
    (read,) = out.effects
    out.route(Loaded(read.file, read.token, b""), NOW)
    assert holders == ["b"]
    third.cancel()
    second.cancel()
    for alarm in out.alarms.pop_due(NOW.mono):
        alarm(NOW)
    assert [effect.file for effect in out.effects] == ["a", "b", "d"]
    out.route(Loaded(File("d"), out.effects[-1].token, b""), NOW)
    assert fourth.finished
    assert not out.waiting_scripts
