"""Real processes at the ends of a slow link that breaks, with applications of Java and librdkafka."""

import asyncio
import threading
from contextlib import contextmanager, suppress

import confluent_kafka
import pytest

from rafka import testing
from rafka.client.blocking import Admin
from rafka.common.hosting.ports import steady_ports
from tests.cli.command import CommandLine
from tests.cli.process import running
from tests.clients.support import admin_of, until
from tests.jvm.apache import kafka
from tests.jvm.support import MARKS, MISSING, tool

pytestmark = [
    *MARKS,
    pytest.mark.long,
    pytest.mark.skipif(bool(MISSING), reason=f"needs {', '.join(MISSING)}"),
]
ONE_WAY_S = 0.05
LISTENERS = """
listeners=PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:{},FAR://127.0.0.1:{}
advertised.listeners=PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:{},FAR://127.0.0.1:{}
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,FAR:PLAINTEXT
group.initial.rebalance.delay.ms=0
"""


@contextmanager
def link(port, to, host="127.0.0.1"):
    """Forward connections with a delay. While the event that this yields is set, the link loses everything."""
    loop, is_cut, writers = asyncio.new_event_loop(), threading.Event(), []

    async def forward(reader, writer):
        with suppress(OSError):
            while data := await reader.read(1 << 20):
                if not is_cut.is_set():
                    loop.call_later(ONE_WAY_S, lambda data=data: writer.is_closing() or writer.write(data))
        loop.call_later(ONE_WAY_S, writer.close)

    async def serve(reader, writer):
        writers.append(writer)
        with suppress(OSError):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", to)
            writers.append(far_writer)
            await asyncio.gather(forward(reader, far_writer), forward(far_reader, writer))
        writer.close()

    async def end():
        server.close()
        for writer in writers:
            writer.transport.abort()
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    server = loop.run_until_complete(asyncio.start_server(serve, host, port))
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    try:
        yield is_cut
    finally:
        asyncio.run_coroutine_threadsafe(end(), loop).result(60)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


def produce(bootstrap, value):
    producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    producer.produce("t", value)
    assert producer.flush(60) == 0


def write(bootstrap, values):
    """Write the first letter with Java, and the second with librdkafka."""
    tool("ConsoleProducer", "--bootstrap-server", bootstrap, "--topic", "t", given=values[0] + "\n")
    produce(bootstrap, values[1])


def read(bootstrap, count):
    """Return the letters that a group of each client reads next."""
    where = "--bootstrap-server", bootstrap, "--topic", "t", "--group", "java", "--from-beginning"
    how = "--isolation-level", "read_committed", "--max-messages", str(count), "--timeout-ms", "60000"
    java = "".join(tool("consumer.ConsoleConsumer", *where, *how).split())
    settings = {"group.id": "c", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = confluent_kafka.Consumer(settings | {"bootstrap.servers": bootstrap})
    try:
        consumer.subscribe(["t"])
        records = [consumer.poll(60) for _ in range(count)]
        consumer.commit(records[-1], asynchronous=False)
    finally:
        consumer.close()
    assert b"".join(one.value() for one in records).decode() == java
    return java


def copied(cli, end):
    until(
        lambda: [one["end"] for one in cli.json("mirror describe m")["partitions"]] == [end], "all is copied"
    )


def fail_over(source, far, is_cut, target):
    """Move the applications away from a source that takes writes behind a cut link."""
    cli = CommandLine(target)
    CommandLine(source)("topic create t")
    write(source, "ab")
    assert read(source, 1) == "a"
    cli(f"mirror create m --from 127.0.0.1:{far}")
    copied(cli, 2)
    with Admin(target) as admin:
        until(
            lambda: admin.group_offsets("java") == admin.group_offsets("c") == {("t", 0): 1},
            "the groups follow",
        )
    cli("mirror verify m")
    is_cut.set()
    write(source, "xy")
    assert read(source, 2) == "bx"
    assert cli.json("mirror failover m --newest")["partitions"] == [{"topic": "t", "partition": 0, "cut": 2}]
    write(target, "cd")
    assert read(target, 2) == "bc"
    is_cut.clear()
    assert "offsets 2 to 3, after the cut" in cli("mirror verify m", 1).stderr


@contextmanager
def site(directory):
    """Yield a broker's process, the port at the far end of its link, and the link's event."""
    port, inner, far = steady_ports(3)
    (file := directory.with_suffix(".properties")).write_text(
        f"listeners=PLAINTEXT://127.0.0.1:{port},FAR://127.0.0.1:{inner}\n"
        f"advertised.listeners=PLAINTEXT://127.0.0.1:{port},FAR://127.0.0.1:{far}\n"
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,FAR:PLAINTEXT\n"
        "offsets.topic.num.partitions=1\ngroup.initial.rebalance.delay.ms=0\n"
    )
    with link(far, inner) as is_cut, running(directory, "--config", file, listen=None):
        yield f"127.0.0.1:{port}", far, is_cut


def test_applications_fail_over_from_kafka(tmp_path):
    port, controller, inner, far = steady_ports(4)
    settings = LISTENERS.format(port, controller, inner, port, controller, far)
    with (
        link(far, inner) as is_cut,
        kafka(tmp_path, (port, controller), settings) as source,
        site(tmp_path / "west") as (west, _, _),
    ):
        fail_over(source, far, is_cut, west)


def test_applications_fail_over_and_back(tmp_path):
    with site(tmp_path / "east") as (east, east_far, is_cut), site(tmp_path / "west") as (west, west_far, _):
        fail_over(east, east_far, is_cut, west)
        back = CommandLine(east)
        assert back.json(f"mirror reverse m --from 127.0.0.1:{west_far}")["saved"] == {"t.unmirrored": 2}
        back("mirror promote m")
        write(east, "ef")
        assert read(east, 3) == "def"


def test_a_broker_of_kafka_that_has_lost_its_controller_is_left(tmp_path):
    """It goes on as the leader, and names itself. Only it resolves the controller's name to the link."""
    first, controller, second = steady_ports(3)
    shared = f"controller.quorum.bootstrap.servers=controller:{controller}\nbroker.session.timeout.ms=6000\n"

    def node(name, port, address, settings):
        (directory := tmp_path / name).mkdir()
        (directory / "hosts").write_text(f"{address} controller\n127.0.0.1 localhost\n")
        options = [f"-Djdk.net.hosts.file={directory / 'hosts'}"]
        return kafka(directory, (port, controller), shared + settings, options)

    def leader():
        return admin_of(one).list_topics("t", 30).topics["t"].partitions[0].leader

    advertised = f"advertised.listeners=PLAINTEXT://127.0.0.1:{first},CONTROLLER://controller:{controller}\n"
    alone = f"process.roles=broker\nnode.id=2\nlisteners=PLAINTEXT://127.0.0.1:{second}\n"
    with (
        link(controller, controller, "127.0.0.2") as is_cut,
        node("one", first, "127.0.0.1", advertised) as one,
        node("two", second, "127.0.0.2", alone + "controlled.shutdown.enable=false\n") as two,
        testing.broker() as target,
    ):
        cli = CommandLine(target.bootstrap)
        until(lambda: len(admin_of(one).list_topics(timeout=30).brokers) == 2, "both brokers serve")
        tool(
            "TopicCommand",
            "--bootstrap-server",
            one,
            "--create",
            "--topic",
            "t",
            "--replica-assignment",
            "2:1",
        )
        produce(one, "a")
        cli(f"mirror create m --from {two}")
        copied(cli, 1)
        is_cut.set()
        until(lambda: leader() == 1, "the leader has moved")
        produce(one, "b")
        copied(cli, 2)
        cli(f"mirror verify m --from {one}")
        is_cut.clear()
