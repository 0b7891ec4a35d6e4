"""A plugin that chooses the tests of a suite in `tests/suites.py`, and shortens them for CI."""

import json
from collections import defaultdict
from collections.abc import Generator, Hashable, Iterable
from math import ceil
from pathlib import Path

import pytest
from hypothesis import settings

from tests.outcomes import kept_tests
from tests.suites import COSTLY_FILES, MARKS_BY_PREFIX, ROUND, SUITES, TURNS, share_of

BRIEF_EXAMPLES = 0.25
"""The fraction of its examples that a property gets in a brief run."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", metavar="NAME:BUILD", help="Run only what this suite runs on this build.")
    parser.addoption("--share", metavar="K/N", help="Divide the tests into N shares, and run share K.")
    parser.addoption(
        "--brief",
        action="store_true",
        help="Give each test one seed, one value of its sampled parameters, and a quarter of its examples.",
    )
    parser.addoption("--write-marks", type=Path, metavar="FILE", help="Record the marks of each test.")


def marks_of(item: pytest.Item) -> set[str]:
    return {mark.name for mark in item.iter_markers()}


def add_marks(items: Iterable[pytest.Item]) -> None:
    for item in items:
        for name, prefixes in MARKS_BY_PREFIX.items():
            if item.nodeid.startswith(prefixes):
                item.add_marker(name)
        if any(item.callspec.id in mark.args for mark in item.iter_markers("long_cases")):
            item.add_marker("long")


def raise_timeouts(items: Iterable[pytest.Item], suite_limit_s: float) -> None:
    """A mark is meant to allow more time than the default, but would also override a suite that allows still more."""
    for item in items:
        mark = item.get_closest_marker("timeout")
        if mark and 0 < mark.args[0] < suite_limit_s:
            item.add_marker(pytest.mark.timeout(suite_limit_s), append=False)


def without_sampled(item: pytest.Item) -> Hashable:
    """Return what identifies a test's case, apart from its seed and its sampled parameters."""
    case = getattr(item, "callspec", None)
    sampled = {"seed", *(name for mark in item.iter_markers("sampled") for name in mark.args)}
    if case is None or sampled.isdisjoint(case.params):
        return item
    others = {name: value for name, value in case.params.items() if name not in sampled}
    return item.parent, item.originalname, repr(others)


def samples(items: Iterable[pytest.Item]) -> list[pytest.Item]:
    """Of the cases that differ only in their seed or their sampled parameters, return this round's."""
    alternatives = defaultdict(list)
    for item in items:
        alternatives[without_sampled(item)].append(item)
    return [cases[earlier_runs(cases[0]) % len(cases)] for cases in alternatives.values()]


def earlier_runs(item: pytest.Item) -> int:
    """Return how many rounds have run a test. Counting all rounds would give a costly file the same case each time."""
    return (ROUND - 1) // TURNS if item.nodeid.partition("::")[0] in COSTLY_FILES else ROUND - 1


def reduce_examples(items: list[pytest.Item]) -> None:
    def reduce(owner: object, attribute: str) -> None:
        full = getattr(owner, attribute)
        setattr(owner, attribute, settings(full, max_examples=ceil(BRIEF_EXAMPLES * full.max_examples)))

    for machine in {item.cls for item in items if isinstance(getattr(item.cls, "settings", None), settings)}:
        reduce(machine, "settings")
    for test in {item.function for item in items if hasattr(item.function, "hypothesis")}:
        reduce(test, "_hypothesis_internal_use_settings")


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    """Add marks before `-m` reads them, and select after the other plugins have added theirs."""
    add_marks(items)
    raise_timeouts(items, config.option.timeout or 0)
    yield
    chosen = items
    if config.option.suite:
        name, build = config.option.suite.split(":")
        chosen = [item for item in chosen if SUITES[name].runs(marks_of(item), build)]
    if config.option.share:
        share, shares = map(int, config.option.share.split("/"))
        chosen = [item for item in chosen if share_of(item.nodeid, shares) == share]
    if config.option.brief:
        chosen = samples(chosen)
        reduce_examples(chosen)
    passed_earlier = kept_tests(config.option.reports)
    chosen = [item for item in chosen if item.nodeid not in passed_earlier]
    kept = set(chosen)
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = [item for item in items if item in kept]


def pytest_collection_finish(session: pytest.Session) -> None:
    """Record the marks of every test, from which `tools/run_suites.py` learns which files a suite must import."""
    if path := session.config.option.write_marks:
        marks = {item.nodeid: sorted(marks_of(item)) for item in session.items}
        path.write_text(json.dumps(marks), "utf-8")
