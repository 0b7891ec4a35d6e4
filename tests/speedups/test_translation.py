"""The compiled functions of `sample.py` do what the interpreter does."""

import re
from pathlib import Path

import pytest

from tests.speedups.trees import build, result_of, small_tree
from tools.build_speedups import CACHE
from tools.speedups.library import translate
from tools.speedups.sources import UnsupportedSource

SAMPLE = Path(__file__).with_name("sample.py").read_text("utf-8")
FUNCTION_NAMES = re.findall(r"^def ([a-z]\w*)", SAMPLE, re.MULTILINE)
EXACT_BELOW = 1 << 93
"""For a product or a shift of this size, compiled code may raise OverflowError."""


@pytest.fixture(scope="module")
def tree(tmp_path_factory):
    folder = small_tree(tmp_path_factory.mktemp("sample"), SAMPLE)
    build(folder, SPEEDUPS_CACHE=str(CACHE))
    return folder


@pytest.fixture(scope="module")
def outcomes(tree):
    return [result_of(tree, "sample_calls.py", "outcomes", is_compiled=flag) for flag in (True, False)]


def is_beyond_the_limit(compiled: str, interpreted: str) -> bool:
    is_number = interpreted.lstrip("-").isdigit()
    return compiled == "OverflowError" and is_number and abs(int(interpreted)) >= EXACT_BELOW


@pytest.mark.parametrize("name", FUNCTION_NAMES)
def test_a_function_has_the_same_outcomes_on_both_builds(outcomes, name):
    compiled, interpreted = (by_name[name] for by_name in outcomes)
    assert any(not outcome.lower().endswith("error") for outcome in interpreted.values())
    differences = [
        f"{call} gives {compiled[call]} instead of {expected}"
        for call, expected in interpreted.items()
        if compiled[call] != expected and not is_beyond_the_limit(compiled[call], expected)
    ]
    assert not differences, differences[0]


def test_no_call_keeps_or_loses_a_reference(tree):
    assert result_of(tree, "sample_calls.py", "leaks", is_compiled=True) == ["planted leak"]


@pytest.mark.parametrize("is_compiled", [True, False])
def test_each_build_loads_what_the_other_has_pickled(tree, is_compiled):
    digits = result_of(tree, "sample_calls.py", "pickled", is_compiled=not is_compiled)
    assert result_of(tree, "sample_calls.py", "unpickled", digits, is_compiled=is_compiled) == [True, "kept"]


@pytest.mark.parametrize(
    "statement",
    [
        "yield 1",
        "return lambda: 1",
        "first, *others = []",
        "global name",
        "function(second=input(), first=input())",
    ],
)
def test_unsupported_code_is_refused_with_its_line(statement, tmp_path):
    small_tree(tmp_path, f"@hot\ndef function(first, second) -> object:\n    {statement}\n")
    with pytest.raises(UnsupportedSource, match=r"rafka/core/sample\.py:3: hot code cannot have"):
        translate(tmp_path)


def test_recursion_is_refused(tmp_path):
    """Direct calls have no limit of depth, so runaway recursion would crash the process."""
    small_tree(tmp_path, "@hot\ndef function() -> int:\n    return function()\n")
    with pytest.raises(UnsupportedSource, match="recurs"):
        translate(tmp_path)
