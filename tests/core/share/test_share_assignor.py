"""The assignor of share groups leaves nobody out, is even, and moves little."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from rafka.core.coordinator.group.share.assignor import assign_shares

TOPICS = {name: [(name, index) for index in range(count)] for name, count in {"x": 1, "y": 3, "z": 8}.items()}
SUBSCRIPTIONS = st.dictionaries(
    st.sampled_from("abcdef"), st.lists(st.sampled_from("xyz"), min_size=1, unique=True)
)


@given(SUBSCRIPTIONS, SUBSCRIPTIONS)
def test_every_member_and_every_subscribed_partition_is_assigned(before, after):
    assignment = assign_shares(after, TOPICS, assign_shares(before, TOPICS, {}))
    assert all(own and {name for name, _ in own} <= set(after[member]) for member, own in assignment.items())
    subscribed = {one for names in after.values() for name in names for one in TOPICS[name]}
    assert {one for own in assignment.values() for one in own} == subscribed
    assert assign_shares(after, TOPICS, assignment) == assignment


def test_a_joining_member_keeps_the_balance_and_gives_the_others_nothing_new():
    before = {}
    for count in range(1, 30):
        after = assign_shares({str(number): "xyz" for number in range(count)}, TOPICS, before)
        assert all(set(after[member]) <= set(own) for member, own in before.items())
        for loads in (
            list(map(len, after.values())),
            Counter(one for own in after.values() for one in own).values(),
        ):
            assert max(loads) - min(loads) <= 1
        before = after
