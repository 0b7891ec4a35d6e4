"""The template `shop`, and the fixture for projects."""

import os
import signal
import subprocess
import sys

import httpx2
import pytest

import rafka.testing
from tests.cli.init.projects import written
from tests.cli.up.support import LOCAL, Up


def test_the_inherited_test_passes_and_leaves_the_projects_state_alone(tmp_path):
    (written("shop", tmp_path) / "run").mkdir()
    (tmp_path / "run/report.db").write_text("no database")
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=tmp_path, env=LOCAL, check=True)
    assert [file.name for file in (tmp_path / "run").iterdir()] == ["report.db"]


def test_a_failing_program_fails_the_test_with_its_output(tmp_path):
    (tmp_path / "rafka.toml").write_text("programs.worker.command = 'python -c 1/$DIVISOR'")
    with (
        pytest.raises(AssertionError, match=r"worker \| ZeroDivisionError"),
        rafka.testing.project(tmp_path, env={"DIVISOR": "0"}) as project,
    ):
        project.wait_until(lambda: False)


@pytest.mark.long
def test_the_shop_logs_in_to_a_secure_broker(tmp_path):
    with (written("shop", tmp_path) / "rafka.toml").open("a") as file:
        file.write("[broker]\nsecure = true")
    with rafka.testing.project(tmp_path, without=["web", "report"]) as project:
        order = '{"task": "charge", "args": {"order_id": "1", "customer": "ada", "amount": "4.50"}}'
        project.broker.wait_for_assignment("shop-jobs", timeout_s=60)
        project.broker.produce("shop-jobs", order, order, order.replace('"1"', '"2"'))
        project.broker.wait_for("payments", 3, timeout_s=60)
        project.wait_until(lambda: project.rows("revenue") == [{"customer": "ada", "orders": 2, "total": 9}])


@pytest.mark.long
def test_each_order_counts_once_after_all_processes_are_killed(tmp_path):
    def web(up):
        return httpx2.Client(base_url=f"http://127.0.0.1:{up.ports['web']}", timeout=60, trust_env=False)

    def order(client, amount):
        return client.post("/orders", json={"customer": "ada", "amount": amount}).status_code

    with Up(written("shop", tmp_path)) as up, web(up) as client:
        assert [order(client, amount) for amount in (1.005, -1, None, 1.01)] == [400, 400, 400, 202]
        up.until(lambda: client.get("/report").json())
        assert {order(client, 1.01) for _ in range(49)} == {202}
        for pid in (up.process.pid, *up.pids):
            os.kill(pid, signal.SIGKILL)
    with Up(tmp_path) as up, web(up) as client:
        assert order(client, 1.01) == 202
        up.until(
            lambda: client.get("/report").json() == [{"customer": "ada", "orders": 51, "total": "51.51"}]
        )
