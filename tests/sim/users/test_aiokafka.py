"""`rafka.testing.simulate` with aiokafka and FastStream: it finds mistakes, and lets their corrections pass."""

import pytest

from rafka.testing import SeedFailed, simulate
from tests.sim.users import mistakes, shop

COMMIT, RETRY, STATE = MISTAKES = [
    mistakes.commit_before_the_work,
    mistakes.retry_without_idempotence,
    mistakes.state_kept_after_a_revocation,
]
SYMPTOMS = {COMMIT: "waited 20 s for a condition", RETRY: "an order is doubled", STATE: "the count is wrong"}


def long(*values):
    return pytest.param(*values, marks=[pytest.mark.long, pytest.mark.timeout(3600)])


@pytest.fixture(autouse=True)
def _elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def hashes(test, *args, **options):
    return [outcome.trace_hash for outcome in simulate(test, *args, **options)]


@pytest.mark.long
@pytest.mark.sampled("mistake", "kind")
@pytest.mark.parametrize(
    ("mistake", "kind"),
    [
        (COMMIT, "app.kill-at-ack"),
        (RETRY, "ack.lost"),
        (STATE, "app.stop"),
        *(long(one, None) for one in MISTAKES),
    ],
)
def test_a_mistake_is_found_and_its_correction_survives_the_same_faults(mistake, kind):
    """kind: the only kind of fault, which makes the search short; None for the usual faults."""
    options = {"topics": mistakes.TOPICS, "faults": {"*": "off", kind: "heavy"} if kind else {}}
    with pytest.raises(SeedFailed, match=SYMPTOMS[mistake]) as failed:
        simulate(mistake, False, seeds=50, **options)
    assert "faults that struck" in str(failed.value)
    assert "does not repeat" not in str(failed.value)
    (outcome,) = simulate(mistake, True, seeds=[failed.value.outcomes[-1].seed], **options)
    assert outcome.decisions


# A seed takes more than a second, so one case with all seeds would run for an hour.
@pytest.mark.endurance
@pytest.mark.parametrize("first_seed", range(1, 1001, 100))
@pytest.mark.parametrize("mistake", [long(one) for one in MISTAKES])
def test_a_correction_passes_a_thousand_seeds_which_repeat_in_a_new_process(mistake, first_seed, monkeypatch):
    seeds = range(first_seed, first_seed + 100)
    first = hashes(mistake, True, topics=mistakes.TOPICS, seeds=seeds)
    monkeypatch.setenv("PYTHONHASHSEED", "4711")
    assert hashes(mistake, True, topics=mistakes.TOPICS, seeds=seeds[::-1]) == first[::-1]
    assert len(set(first)) == len(seeds)


@pytest.mark.parametrize("seeds", [2, long(100)])
def test_faststream_runs_unchanged(seeds):
    outcomes = simulate(
        shop.every_order_is_billed, topics=shop.TOPICS, seeds=seeds, faults={"app.*": "heavy"}
    )
    assert any(kind.startswith("app.") for outcome in outcomes for kind in outcome.fired)
