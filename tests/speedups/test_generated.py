"""Generated hot functions are refused, or have the interpreter's results, exceptions and order of side effects."""

import json
from pathlib import Path

import pytest

from tests.speedups.trees import build, python, result_of, small_tree
from tools.build_speedups import CACHE
from tools.speedups.expressions import Needs
from tools.speedups.functions import FunctionTranslator
from tools.speedups.sources import Package, UnsupportedSource

FOLDER = Path(__file__).parent
BASE = (FOLDER / "generated_base.py").read_text("utf-8")


def write_accepted(tree: Path, sources: dict[str, str]) -> dict[str, str]:
    """Put those functions into the tree that the translator does not refuse, and return them."""
    file = tree / "rafka/core/sample.py"
    file.write_text("\n".join([BASE, *sources.values()]), "utf-8")
    module, accepted = Package(tree).module("rafka.core.sample"), {}
    for name, source in sources.items():
        try:
            FunctionTranslator(module.names[name], Needs()).lines()
        except UnsupportedSource:
            continue
        accepted[name] = source
    file.write_text("\n".join([BASE, *accepted.values()]), "utf-8")
    return accepted


def check_batch(folder: Path, seed: int, count: int) -> None:
    tree = small_tree(folder, BASE)
    # Hypothesis also draws constants from the loaded modules, so only a process of its own repeats a batch exactly.
    sources = json.loads(python(tree, FOLDER / "grammar.py", seed, count).stdout)
    accepted = write_accepted(tree, sources)
    build(tree, SPEEDUPS_CACHE=str(CACHE))
    report = result_of(tree, "generated_calls.py", is_compiled=True, PYTHONMALLOC="debug")
    failures = sorted((accepted[name] + text for name, text in report["differences"].items()), key=len)
    assert not failures, f"{len(failures)} functions differ. The shortest:\n\n" + "\n\n".join(failures[:5])
    assert len(accepted) > 0.8 * count
    assert report["returned_count"] > 10 * len(accepted)


@pytest.mark.long
def test_a_batch_of_generated_functions(tmp_path):
    check_batch(tmp_path, seed=1, count=300)


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", range(2, 6))
def test_a_large_batch_of_generated_functions(tmp_path, seed):
    check_batch(tmp_path, seed, count=1500)
