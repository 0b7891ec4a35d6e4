"""What the templates with a demo have in common: the test that their users inherit, and its planted bug."""

import subprocess
import sys

import pytest

from tests.cli.init.projects import imported, plant_bug, written
from tests.cli.process import ENVIRONMENT, ROOT

FINDINGS = {
    "payments": "a transfer is missing, or booked twice",
    "trades": "a position is not the sum of its trades",
    "clinic": "research has not just what was consented",
}
each_template = pytest.mark.parametrize("template", FINDINGS)


def run_inherited_test(folder):
    with imported(folder) as project:
        (test,) = (one for name, one in vars(project.test_app).items() if name.startswith("test_"))
        test()


@pytest.mark.simulator
@each_template
def test_the_inherited_test_passes_and_finds_the_planted_bug(template, tmp_path, monkeypatch):
    monkeypatch.setenv("SEEDS", "2")
    run_inherited_test(written(template, tmp_path / "sound"))
    plant_bug(written(template, tmp_path / "broken"))
    with pytest.raises(AssertionError, match=f"seed 1 fails without any fault\n{FINDINGS[template]}"):
        run_inherited_test(tmp_path / "broken")


@pytest.mark.long
@pytest.mark.parametrize("template", ["shop", "orders", *FINDINGS])
def test_a_new_project_has_strict_types_and_passes_pytest(template, tmp_path):
    """Its modules import each other by their bare names, so `make lint` cannot check them in the package."""
    environment = ENVIRONMENT | {"MYPYPATH": str(ROOT), "SEEDS": "1"}
    mypy = ["mypy", "--strict", "--ignore-missing-imports", "--follow-imports=silent", "."]
    cache = ["--cache-dir", tmp_path.parent / "mypy"]
    written(template, tmp_path)
    for words in [mypy + cache, *[["pytest"]] * (template in FINDINGS)]:
        subprocess.run([sys.executable, "-m", *words], cwd=tmp_path, env=environment, check=True)
