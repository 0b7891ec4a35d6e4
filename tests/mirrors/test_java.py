"""Java's clients move across a failover and back. They check leader epochs, and read the failover's markers."""

import pytest

from rafka import testing
from tests.cli.command import CommandLine
from tests.clients.support import until
from tests.jvm.support import MARKS, tool

pytestmark = MARKS


def write(broker, *values):
    tool(
        "ConsoleProducer",
        "--bootstrap-server",
        broker.bootstrap,
        "--topic",
        "t",
        given="\n".join(values) + "\n",
    )


def read(broker, count):
    where = "--bootstrap-server", broker.bootstrap, "--topic", "t", "--group", "g", "--from-beginning"
    how = "--isolation-level", "read_committed", "--max-messages", str(count), "--timeout-ms", "60000"
    return tool("consumer.ConsoleConsumer", *where, *how).split()


@pytest.mark.long
def test_a_group_goes_on_at_its_offsets():
    with testing.broker(topics={"t": 1}) as east, testing.broker() as west:
        there, back = CommandLine(west.bootstrap), CommandLine(east.bootstrap)
        write(east, "a", "b")
        assert read(east, 1) == ["a"]
        there(f"mirror create m --from {east.bootstrap}")
        until(lambda: west.committed("g") == {("t", 0): 1}, "the group has followed")
        there("mirror failover m --newest")
        write(west, "c", "d")
        assert read(west, 2) == ["b", "c"]
        back(f"mirror reverse m --from {west.bootstrap}")
        back("mirror promote m")
        write(east, "e")
        assert read(east, 2) == ["d", "e"]
