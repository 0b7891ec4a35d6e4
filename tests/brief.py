"""A plugin that shortens tests, for CI and for other Pythons and builds: `python -m pytest -p tests.brief`.

Every test function runs, but a property gets a quarter of its examples, and a test with a parameter `seed` gets one
seed. The mark `sampled("nodes", ...)` names further parameters of which only the first value is used.
`make test` runs its tests in full, and `make test-long` runs the others in full.
"""

from math import ceil

import pytest
from hypothesis import settings

SHARE = 0.25


def shorten(owner, attribute):
    full = getattr(owner, attribute)
    setattr(owner, attribute, settings(full, max_examples=ceil(SHARE * full.max_examples)))


def without_sampled(item):
    """Return what identifies a test's case, apart from its seed and its sampled parameters."""
    case = getattr(item, "callspec", None)
    sampled = {"seed", *(name for mark in item.iter_markers("sampled") for name in mark.args)}
    if case is None or sampled.isdisjoint(case.params):
        return item
    others = {name: value for name, value in case.params.items() if name not in sampled}
    return item.parent, item.originalname, repr(others)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items) -> None:
    firsts = {}
    repeats = [item for item in items if firsts.setdefault(without_sampled(item), item) is not item]
    config.hook.pytest_deselected(items=repeats)
    items[:] = firsts.values()
    for machine in {item.cls for item in items if isinstance(getattr(item.cls, "settings", None), settings)}:
        shorten(machine, "settings")
    for test in {item.function for item in items if hasattr(item.function, "hypothesis")}:
        shorten(test, "_hypothesis_internal_use_settings")
