"""A pipeline registers its lineage on Apache Kafka, which knows nothing of lineage."""

import pytest

from tests.cli.command import CommandLine
from tests.cli.process import rafka
from tests.jvm.apache import kafka
from tests.jvm.support import MISSING

pytestmark = pytest.mark.long
ONE_REPLICA = "transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n"


def check_lineage(bootstrap, folder):
    cli = CommandLine(bootstrap)
    cli("topic create orders")
    cli("produce orders first")
    (folder / "copy.toml").write_text(
        'source = { type = "topic", topic = "orders" }\nsink = { type = "topic", topic = "copies" }'
    )
    run = rafka("connect", "run", str(folder / "copy.toml"), "--once", "-b", bootstrap)
    assert run.returncode == 0, run.stderr
    tree = cli("lineage")
    assert tree.stdout.startswith("orders\n└─ pipeline copy: finished, lag 0\n")
    assert tree.stdout.endswith("└─ copies\n")
    assert tree.stderr == ""
    assert [row[0] for row in cli.rows("group list")[1:]] == ["connect-copy"]
    cli("lineage --forget copy")
    assert "└─ group connect-copy: " in cli("lineage").stdout


@pytest.mark.skipif(bool(MISSING), reason=f"needs {', '.join(MISSING)}")
def test_on_apache_kafka(tmp_path):
    with kafka(tmp_path, settings=ONE_REPLICA) as bootstrap:
        check_lineage(bootstrap, tmp_path)
