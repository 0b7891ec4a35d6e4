"""Which promises count as checked to the end, and when a share has fallen."""

import pytest

from rafka.core.shape import evolve
from rafka.sim.profile import Profile
from rafka.sim.report.coverage import PromiseShare, fallen, promises_checked, shares_of
from rafka.sim.run import run


def outcome_with(**knobs):
    return run(1, Profile("plain", {}, 300, knobs=knobs, is_plain=True))


@pytest.fixture(scope="module")
def calm():
    return outcome_with()


def test_a_run_without_faults_checks_the_promises_of_one_broker_and_has_no_others(calm):
    promises = promises_checked(calm)
    assert all(promises[name] for name in ("LO1", "LO2", "LO3", "TX1", "LV"))
    assert not {"IS5", "TI1", "LO9"} & promises.keys()


def test_a_run_without_syncs_counts_its_allowance_and_has_not_checked_durability():
    outcome = outcome_with(flush_os=True)
    promises = promises_checked(outcome)
    assert outcome.allowances["unsynced-writes"] > 0
    assert (promises["LO1"], promises["history"], promises["LV"]) == (False, False, True)


def test_a_temporary_allowance_does_not_end_a_check(calm):
    assert promises_checked(evolve(calm, allowances={"deleted-before-check": 1}))["LO1"]


def test_a_check_that_never_ran_applies_but_is_not_checked(calm):
    checked = {name: count for name, count in calm.checked.items() if name != "read"}
    assert promises_checked(evolve(calm, checked=checked))["LO3"] is False


@pytest.mark.parametrize("change", [{"violation": "GR3: lost"}, {"allowances": {"stuck-after-damage": 1}}])
def test_a_run_that_ends_early_has_checked_nothing_to_the_end(calm, change):
    assert set(promises_checked(evolve(calm, **change)).values()) == {False}


def test_a_share_counts_only_the_runs_to_which_its_promise_applies():
    shares = shares_of([{"IS10": True, "IS2": False}, {"IS2": True}, {}])
    assert list(shares.items()) == [("IS2", PromiseShare(1, 2)), ("IS10", PromiseShare(1, 1))]


@pytest.mark.parametrize(
    ("now", "recorded", "has_fallen"),
    [
        ((110, 150), (850, 1000), False),
        ((95, 150), (850, 1000), True),
        ((150, 150), (500, 1000), False),
        ((297, 300), (300, 300), False),
        # The chances are 1 / comb(22, 11) and 1 / comb(24, 12), just above and below one in a million.
        ((0, 11), (11, 11), False),
        ((0, 12), (12, 12), True),
    ],
)
def test_a_share_has_fallen_only_if_chance_cannot_explain_it(now, recorded, has_fallen):
    shares = {"LO1": PromiseShare(*now), "new": PromiseShare(0, 100)}
    assert fallen(shares, {"LO1": PromiseShare(*recorded)}) == (["LO1"] if has_fallen else [])
