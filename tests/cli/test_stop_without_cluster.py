"""A command that is asked to stop does not wait for a cluster that is gone."""

import socket
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

import pytest

from rafka.cli.network import absence
from rafka.cli.network.absence import is_absent, watching_for_absence
from rafka.client.settings import addresses_of
from rafka.common.hosting.ports import steady_port
from tests.cli.process import Background, Running, rafka, until


def test_a_cluster_is_there_while_any_of_its_brokers_is(rafka_broker):
    bootstrap = f"127.0.0.1:{steady_port()}"
    assert not is_absent(bootstrap, addresses_of(rafka_broker.bootstrap))
    assert is_absent(bootstrap, [])


def test_a_frozen_broker_is_absent_although_its_kernel_accepts_connections(monkeypatch):
    monkeypatch.setattr(absence, "ANSWER_S", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        assert is_absent(f"127.0.0.1:{frozen.getsockname()[1]}", [])


def test_a_proxy_that_hangs_up_is_no_broker():
    with socket.create_server(("127.0.0.1", 0)) as proxy, ThreadPoolExecutor() as pool:
        pool.submit(lambda: proxy.accept()[0].close())
        assert is_absent(f"127.0.0.1:{proxy.getsockname()[1]}", [])


def test_a_stop_does_not_wait_for_ever_for_a_cluster_that_responds(rafka_broker):
    reasons = SimpleQueue()
    with watching_for_absence(rafka_broker.bootstrap, list, lambda: True, reasons.put, patience_s=0):
        assert reasons.get(timeout=60) == "the stop has taken more than 0 s"


@pytest.mark.long
@pytest.mark.parametrize("command", ["connect", "sql"])
def test_sigterm_ends_a_program_whose_broker_is_gone(tmp_path, command):
    broker = Running(tmp_path / "data")
    try:
        rafka("produce", "a", '{"id": 1}', "--bootstrap", broker.bootstrap, check=True)
        if command == "sql":
            view = "CREATE MATERIALIZED VIEW b AS SELECT id, count(*) AS n FROM a GROUP BY id"
            rafka("sql", view, "--bootstrap", broker.bootstrap, check=True)
        (tmp_path / "p.toml").write_text(
            'source = { type = "topic", topic = "a" }\nsink = { type = "topic", topic = "b" }'
        )
        words = ["sql", "--run"] if command == "sql" else ["connect", "run", "p.toml"]
        with Background(broker, *words, cwd=tmp_path) as program:
            query = ["sql", "SELECT id FROM b", "--format", "csv", "--bootstrap", broker.bootstrap]
            until(lambda: "1" in rafka(*query).stdout, "the first output", 120)
            broker.kill()
            next(line for line in program.stderr if "still retrying" in line)
            program.terminate()
            _, log = program.communicate(timeout=120)
        assert ("no broker can be reached" in log, program.returncode) == (True, 0)
    finally:
        broker.kill()
