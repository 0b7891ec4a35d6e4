"""The fixtures in a pytest run of another project."""

import os
import re
import subprocess
import sys
from pathlib import Path

SUITE = """
import sys
import pytest

def test_the_plugin_alone_loads_no_broker():
    assert "rafka.core" not in sys.modules

def test_the_broker_is_not_rewritten(rafka_broker):
    assert "@pytest_ar" in vars(sys.modules["rafka.testing.plugin"])
    assert "@pytest_ar" not in vars(sys.modules["rafka.core.node.node"])

class TestFunctionScope:
    @pytest.fixture
    def rafka_settings(self, tmp_path):
        return {"num.partitions": 2}

    @pytest.mark.parametrize("offset", [0, 1])
    def test_shared(self, rafka_broker_of_session, rafka_cluster_of_session, offset):
        for kafka in rafka_broker_of_session, rafka_cluster_of_session:
            assert kafka.produce("t", "a", "b") == [(0, offset), (1, offset)]

@pytest.mark.parametrize("rafka_settings", [{"num.partitions": 3}])
def test_settings_as_a_parameter(rafka_broker_of_session):
    assert rafka_broker_of_session.produce("t", *"abc")[-1] == (2, 0)

class TestSessionScope:
    @pytest.fixture(scope="session", params=[4, 5])
    @staticmethod
    def rafka_settings(request):
        return {"num.partitions": request.param}

    def test_a_session_fixture_builds_on_it(self, seeded, rafka_settings):
        assert max(seeded)[0] + 1 == rafka_settings["num.partitions"]

@pytest.fixture(scope="session")
def seeded(rafka_broker_of_session):
    return rafka_broker_of_session.produce("t", *"abcde")
"""


def test_settings_of_any_scope_apply_and_the_broker_is_not_rewritten(tmp_path):
    (tmp_path / "test_suite.py").write_text(SUITE, "utf-8")
    # pytest does this for an installed wheel, but not for an editable install.
    (tmp_path / "as_wheel.py").write_text("import pytest\npytest.register_assert_rewrite('rafka')\n", "utf-8")
    command = [sys.executable, "-m", "pytest", "-q", "-p", "as_wheel", "-p", "rafka.testing.plugin"]
    variables = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(Path(__file__).parents[2])}
    done = subprocess.run(command, cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "7 passed" in done.stdout


FAILING = """
import rafka.testing

def test_passes(rafka_broker_of_session):
    rafka_broker_of_session.restart()

def test_fails_later(rafka_broker_of_session):
    assert False

def test_fails_with_its_own():
    with rafka.testing.broker() as b:
        b.create_topic("ordres")
        assert False
"""


def test_a_failed_test_shows_the_log_of_its_own_time(tmp_path):
    (tmp_path / "test_suite.py").write_text(FAILING, "utf-8")
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-p", "rafka.testing.plugin"]
    variables = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(Path(__file__).parents[2])}
    done = subprocess.run(command, cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True)
    later, own = done.stdout.split("_ test_fails_with_its_own _")
    assert "stopped" not in later
    assert re.search(r"Rafka's log call -+\n127\.0\.0\.1:\d+ \S+Z info ", own), own
    assert "stopped" in own
    assert "topic created topic=ordres" in own
