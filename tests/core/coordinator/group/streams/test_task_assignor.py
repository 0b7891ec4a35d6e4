"""The properties of the sticky task assignor."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from rafka.core.coordinator.group.streams.assignor import TaskCandidate, assign_tasks
from rafka.core.coordinator.group.streams.tasks import ACTIVE, STANDBY

MEMBERS = st.dictionaries(st.sampled_from("abcdefgh"), st.sampled_from("pqrs"), min_size=1)
COUNTS = st.dictionaries(st.sampled_from("012"), st.integers(1, 9))


def assigned(members, counts, standbys, previous):
    candidates = {
        name: TaskCandidate(process, previous.get(name, {}), {}) for name, process in members.items()
    }
    return assign_tasks(candidates, counts, ["0", "1"], standbys)


def owners(assignment):
    return {task: name for name, own in assignment.items() for task, role in own.items() if role == ACTIVE}


@given(st.lists(st.tuples(MEMBERS, COUNTS, st.integers(0, 3)), max_size=4))
def test_every_assignment_is_complete_even_and_spread_over_processes(steps):
    found = {}
    for members, counts, standbys in steps:
        found = assigned(members, counts, standbys, found)
        tasks = [(name, index) for name, count in counts.items() for index in range(count)]
        copies = min(standbys, len(set(members.values())) - 1)
        expected = [(one, ACTIVE) for one in tasks] + [
            (one, STANDBY) for one in tasks if one[0] != "2"
        ] * copies
        assert sorted(pair for own in found.values() for pair in own.items()) == sorted(expected)
        assert len({(task, members[name]) for name, own in found.items() for task in own}) == len(expected)
        loads = [Counter(own.values())[ACTIVE] for own in found.values()]
        assert max(loads) - min(loads) <= 1
        assert owners(assigned(members, counts, standbys, found)) == owners(found)


@given(MEMBERS, COUNTS, st.integers(0, 2))
def test_only_the_tasks_of_a_member_that_joins_or_leaves_move(members, counts, standbys):
    before = assigned(members, counts, standbys, {})
    joined = assigned(members | {"new": "p"}, counts, standbys, before)
    left = assigned(members, counts, standbys, joined)
    for task, owner in owners(joined).items():
        assert owner == "new" or owners(before)[task] == owner == owners(left)[task]


def test_a_standby_takes_over():
    previous = {"a": {("0", 0): ACTIVE}, "b": {("0", 1): ACTIVE, ("0", 2): STANDBY}}
    assert owners(assigned({"a": "p", "b": "q"}, {"0": 3}, 1, previous))["0", 2] == "b"


def test_few_tasks_go_to_different_processes():
    assert sorted(owners(assigned(dict(zip("abcd", "ppqq", strict=True)), {"0": 2}, 0, {})).values()) == [
        "a",
        "c",
    ]
