"""A plugin that spares a run with `-m` the import of test files in which the expression selects nothing.

Every xdist worker collects the tests by itself, and importing all of them takes a quarter of a minute.

    python -m pytest --collect-only --write-marks FILE    record which marks the tests of each file have
    python -m pytest --read-marks FILE -m EXPRESSION      skip the files whose recorded marks do not match

A file that the index lacks, because it is new or could not be imported, is always collected. The Makefile writes the
index again whenever a test has changed.
"""

import json
from collections import defaultdict
from pathlib import Path

import pytest
from _pytest.mark.expression import Expression

UNSELECTED_FILES = pytest.StashKey[frozenset[Path]]()


def pytest_addoption(parser):
    parser.addoption("--write-marks", type=Path, metavar="FILE", help="Record the marks of each test file.")
    parser.addoption(
        "--read-marks", type=Path, metavar="FILE", help="Skip the files that -m does not select."
    )


def pytest_configure(config):
    index_path, expression = config.getoption("read_marks"), config.getoption("markexpr")
    if index_path is None or not expression or not index_path.exists():
        return
    selection = Expression.compile(expression)
    config.stash[UNSELECTED_FILES] = frozenset(
        config.rootpath / file
        for file, mark_sets in json.loads(index_path.read_text("utf-8")).items()
        if not any(selection.evaluate(marks.__contains__) for marks in mark_sets)
    )


def pytest_ignore_collect(collection_path, config):
    return collection_path in config.stash.get(UNSELECTED_FILES, ()) or None


def pytest_collection_finish(session):
    """Write the index: for each file, the distinct sets of marks that its tests have."""
    index_path = session.config.getoption("write_marks")
    if index_path is None:
        return
    mark_sets = defaultdict(set)
    for item in session.items:
        marks = {mark.name for mark in item.iter_markers()}
        mark_sets[item.nodeid.partition("::")[0]].add(tuple(sorted(marks)))
    index_path.write_text(json.dumps({file: sorted(sets) for file, sets in mark_sets.items()}), "utf-8")
