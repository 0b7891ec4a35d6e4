"""A plugin that shortens tests, for CI and for other Pythons and builds: `python -m pytest -p tests.brief`.

A property gets a quarter of its examples, and a test with a parameter `seed` gets one seed. The mark
`sampled("nodes", ...)` names further parameters of which only the first value is used. The option `--no-costly`,
which the Makefile passes with BRIEF=1, also leaves out the tests that costly_tests.txt lists.
`make test` runs its tests in full, and `make test-long` runs the others in full.
"""

from math import ceil
from pathlib import Path

import pytest
from hypothesis import settings

SHARE = 0.25
COSTLY_TESTS = Path(__file__).with_name("costly_tests.txt")


def costly_tests():
    lines = COSTLY_TESTS.read_text("utf-8").splitlines()
    return {line for line in lines if line and not line.startswith("#")}


def pytest_addoption(parser):
    parser.addoption("--no-costly", action="store_true", help="Leave out tests/costly_tests.txt.")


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
    for item in items:
        firsts.setdefault(without_sampled(item), item)
    costly = costly_tests() if config.getoption("no_costly") else set()
    kept = {
        item for item in firsts.values() if costly.isdisjoint((item.nodeid, item.nodeid.partition("[")[0]))
    }
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = [item for item in items if item in kept]
    for machine in {item.cls for item in items if isinstance(getattr(item.cls, "settings", None), settings)}:
        shorten(machine, "settings")
    for test in {item.function for item in items if hasattr(item.function, "hypothesis")}:
        shorten(test, "_hypothesis_internal_use_settings")
