"""`rafka.testing.simulate`: virtual time, applications, options, and runs that repeat."""

import pytest

from rafka.core.errors import RafkaError
from rafka.testing import simulate
from tests.testing.simulation import programs

CALM = {"seeds": 1, "faults": {"*": "off"}, "topics": programs.TOPICS}


def long(*values):
    return pytest.param(*values, marks=[pytest.mark.long, pytest.mark.timeout(3600)])


@pytest.fixture(autouse=True)
def _elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def hashes(test, *args, **options):
    return [outcome.trace_hash for outcome in simulate(test, *args, **options)]


def test_clocks_randomness_and_sets_repeat_in_a_new_process(monkeypatch):
    monkeypatch.setenv("PYTHONHASHSEED", "1")
    first = hashes(programs.publishes_all_that_varies, topics=programs.TOPICS, seeds=[1, 2])
    monkeypatch.setenv("PYTHONHASHSEED", "2")
    assert hashes(programs.publishes_all_that_varies, topics=programs.TOPICS, seeds=[2, 1]) == first[::-1]
    assert first[0] != first[1]


@pytest.mark.parametrize(("nodes", "seeds"), [long(3, 2), long(1, 100), long(3, 100), long(5, 30)])
def test_rafkas_client_copies_exactly_once(nodes, seeds):
    faults = {"ack.lost": "heavy", "app.kill-at-ack": "heavy"}
    outcomes = simulate(
        programs.exactly_once, topics=programs.TOPICS, nodes=nodes, seeds=seeds, faults=faults
    )
    assert {kind for outcome in outcomes for kind in outcome.fired} >= set(faults)


def test_aimed_faults_hit_only_the_clients_of_the_test():
    with pytest.raises(
        AssertionError, match=r"^a fault never fired: close\('Fetch', topic='wide'\) at [^,]+;"
    ):
        simulate(programs.meets_aimed_faults, seeds=1, faults={"*": "off"}, topics={"wide": 2})


def test_a_leader_moves_without_a_crash_and_a_fault_can_hit_one_node():
    (outcome,) = simulate(programs.moves_leaders, seeds=1, faults={"*": "off"}, topics={"wide": 2})
    assert [crashes for _, _, crashes in outcome.hosts] == [(), (), ()]


@pytest.mark.long
def test_random_faults_do_not_make_the_move_of_a_leader_fail():
    faults = {"proc.*": "heavy", "part.*": "heavy"}
    outcomes = simulate(programs.moves_leaders_under_faults, seeds=20, faults=faults, topics={"wide": 2})
    assert any(outcome.decisions for outcome in outcomes)


@pytest.mark.long
def test_rafkas_client_copies_exactly_once_with_kafkas_answers():
    assert len(simulate(programs.exactly_once, topics=programs.TOPICS, seeds=3, like_kafka=True)) == 3


def test_time_is_virtual():
    (outcome,) = simulate(programs.lives_in_virtual_time, nodes=1, **CALM)
    assert outcome.virtual_ns > 9e9
    assert not outcome.decisions


def test_an_application_is_paused_killed_stopped_and_restarted():
    assert simulate(programs.controls_an_application, nodes=1, **CALM)[0].is_ok


def test_signal_handlers_exits_and_exception_groups_end_an_application():
    assert simulate(programs.ends_like_a_process, nodes=1, **CALM)[0].is_ok


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"seed": 3}, "no such option.*seeds"),
        ({"seeds": 0}, "seeds=0"),
        ({"seeds": []}, "seeds"),
        ({"nodes": 2}, "1, 3 or 5"),
        ({"topics": ["a"]}, "not a mapping"),
        ({"faults": {"app.kil": "heavy"}}, "app.kill"),
        ({"faults": {"app.kill": "often"}}, "off, light, heavy"),
        ({"faults_s": -1}, "number of seconds"),
        ({"settings": {"num.partitions": "many"}}, "num.partitions"),
    ],
)
def test_a_wrong_option_is_refused(options, message):
    with pytest.raises(RafkaError, match=message):
        simulate(programs.exactly_once, **options)


def test_a_function_that_another_process_cannot_import_is_refused():
    async def local(kafka): ...

    with pytest.raises(RafkaError, match="top level of a file"):
        simulate(local)
    with pytest.raises(RafkaError, match="async def"):
        simulate(hashes)
