"""A command that is asked to stop does not wait for a cluster that is gone."""

import socket

import pytest

from rafka.cli.network.absence import is_absent
from rafka.hosting.ports import steady_port
from tests.cli.process import Background, Running, rafka, until


def test_a_cluster_is_there_while_any_of_its_brokers_is():
    bootstrap = f"127.0.0.1:{steady_port()}"
    with socket.create_server(("127.0.0.1", 0)) as other_broker:
        assert not is_absent(bootstrap, [other_broker.getsockname()])
    assert is_absent(bootstrap, [])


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
