"""One shop goes through all the steps of steps.py, and all the checks of checks.py follow each step.

Each pair of a step and a check is a test. The steps run once, in order, as far as the selected tests need them.
"""

import pytest

from tests.connect.postgres.server import postgres_server
from tests.connect.services import MARKS
from tests.journey.checks import CHECKS
from tests.journey.shop import Shop
from tests.journey.steps import STEPS

pytestmark = MARKS


def since(step):
    """Return the names of a step and of all later ones."""
    names = list(STEPS)
    return names[names.index(step) :]


LONG_STEPS = since("schema_change")


def applies(check, step):
    if check.startswith("erased_"):
        return step in since("erasure")
    return (check, step) != ("exactly_once", "restore")  # A new snapshot delivers every row again.


class Journey:
    """Runs the steps in order, and keeps the results of the checks after each."""

    def __init__(self, shop):
        self._shop = shop
        self._results = {}
        self._failed_step = None

    def results_after(self, wanted_step):
        for step in STEPS:
            if step not in self._results:
                self._run(step)
            if step == wanted_step:
                break
        return self._results[wanted_step]

    def _run(self, step):
        if self._failed_step:
            pytest.fail(f"the journey has ended at the step {self._failed_step}", pytrace=False)
        self._failed_step = step
        STEPS[step](self._shop)
        self._shop.settle()
        self._results[step] = {name: check(self._shop) for name, check in CHECKS.items()}
        self._failed_step = None


@pytest.fixture(scope="module")
def journey(tmp_path_factory):
    with postgres_server() as database:
        shop = Shop(database, tmp_path_factory.mktemp("journey"))
        try:
            yield Journey(shop)
        finally:
            shop.close()


def case(step, check):
    return pytest.param(step, check, marks=[pytest.mark.long] if step in LONG_STEPS else [])


@pytest.mark.parametrize(
    ("step", "check"), [case(step, check) for step in STEPS for check in CHECKS if applies(check, step)]
)
def test_the_shop_is_right_after_each_step(journey, step, check):
    observed, expected = journey.results_after(step)[check]
    assert observed == expected
