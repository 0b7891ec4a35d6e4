"""The least that must work on each supported Python; `make test-python` runs it on another one."""

import json
import os
import re
import subprocess
import sys
import tomllib

import pytest

from tests.cli.process import ENVIRONMENT, ROOT, rafka, running


@pytest.mark.parametrize("driver", ["auto", "trio"])
def test_a_broker_starts_and_serves_a_group(tmp_path, driver):
    with running(tmp_path / "data", "--driver", driver) as broker:
        sent = rafka("produce", "t", "one", "two", "--compression", "zstd", "-b", broker.bootstrap)
        assert sent.returncode == 0, sent.stderr
        read = rafka("consume", "t", "--group", "g", "--from-beginning", "--to-end", "-b", broker.bootstrap)
        # The first group creates the offsets topic, and the command says so if that takes a second.
        trouble = [line for line in read.stderr.splitlines() if not line.startswith("asking again for")]
        assert (read.stdout, trouble) == ("one\ntwo\n", [])
        assert broker.stop() == 0
        assert "Warning:" not in broker.err


@pytest.mark.parametrize("nodes", ["1", "3"])
def test_a_seed_gives_the_same_history_as_on_the_reference_python(tmp_path, nodes):
    def trace_hash(python):
        command = [python, "-m", "rafka", "sim", "--seed", "7", "--time", "500", "--nodes", nodes, "--json"]
        return json.loads(subprocess.check_output(command, env=ENVIRONMENT, cwd=tmp_path))["trace_hash"]

    assert trace_hash(sys.executable) == trace_hash(os.environ.get("REFERENCE_PYTHON", sys.executable))


def test_every_module_imports_without_a_warning():
    code = (
        "import importlib, pkgutil, rafka\n"
        "for module in pkgutil.walk_packages(rafka.__path__, 'rafka.'):\n"
        # Django 6 needs Python 3.12, so tests/jobs/running/test_django.py imports its modules.
        "    if not module.name.startswith(('rafka.__main__', 'rafka.jobs.django.')): importlib.import_module(module.name)"
    )
    command = [sys.executable, "-W", "error", "-c", code]
    done = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_the_classifiers_name_the_pythons_that_ci_runs():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    tested = project["requires-python"] + (ROOT / ".ci" / "run").read_text("utf-8")
    version = re.compile(r"\b3\.\d+\b")
    assert set(version.findall(" ".join(project["classifiers"]))) == set(version.findall(tested))
