"""The lists that choose the tests of `make test` name tests that exist."""

import re

from tests.quick import QUICK_PATHS, ROOT, slow_functions


def exists(test_id):
    path, *names = test_id.partition("[")[0].split("::")
    if not (ROOT / path).exists():
        return False
    return not names or re.search(rf"\b{names[0]}\b", (ROOT / path).read_text("utf-8")) is not None


def test_every_quick_path_exists():
    """After a rename, `make test` would otherwise leave out the real brokers without a word."""
    assert [path for path in QUICK_PATHS if not exists(path)] == []


def test_every_slow_test_exists():
    assert sorted(test for test in slow_functions() if not exists(test)) == [], "edit tests/slow_tests.txt"
