"""Apache Kafka itself, one broker that is its own controller, on a directory of the test's."""

import contextlib
import signal
import socket
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from confluent_kafka import KafkaException

from rafka.hosting.ports import steady_ports
from tests.clients.support import admin_of, until
from tests.jvm.support import FLAGS, LOGGING, archived, jars, run

CLUSTER = "cmFma2FfdGVzdHNfMDAwMQ"
ARCHIVE = "classes.jsa"
PROPERTIES = """
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=127.0.0.1:{controller}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs={data}
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
log.cleaner.enable=false
"""


@contextlib.contextmanager
def kafka(
    directory: Path, ports: Sequence[int] = (), settings: str = "", options: Sequence[str] = ()
) -> Iterator[str]:
    """Run Apache Kafka on directory/data until the block ends; its address. The data stays for the next run.

    ports: the broker's and the controller's; unset: free ones.
    settings: further lines of its file, which win over those here. options: for Java.
    """
    port, controller = ports or steady_ports(2)
    data = directory / "data"
    properties = directory / "server.properties"
    properties.write_text(PROPERTIES.format(port=port, controller=controller, data=data) + settings)
    java, archive = (
        ["java", *FLAGS, *options, LOGGING, "-cp", f"{jars('server')}/*"],
        jars("server") / ARCHIVE,
    )
    if not data.exists():
        votes = "--no-initial-controllers" if "process.roles=broker\n" in settings else "--standalone"
        words = ["format", "-t", CLUSTER, "-c", str(properties), votes]
        done = run([*java, f"-XX:SharedArchiveFile={archive}", "kafka.tools.StorageTool", *words])
        assert done.returncode == 0, done.stdout + done.stderr
    log_output = directory / "log_output"
    with archived(archive) as option, log_output.open("wb") as output:
        command = [*java, option, "kafka.Kafka", str(properties)]
        process = subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT)
        try:
            address = f"127.0.0.1:{port}"
            until(lambda: serves(address) or process.poll() is not None, "Kafka serves, or has given up", 180)
            assert process.poll() is None, log_output.read_text()
            yield address
            process.send_signal(signal.SIGTERM)
            process.wait(180)
        finally:
            process.kill()
            process.wait()


def serves(address: str) -> bool:
    """Whether a server listens there and knows of a broker."""
    host, port = address.rsplit(":", 1)
    try:
        socket.create_connection((host, int(port)), 1).close()
        return bool(admin_of(address).list_topics(timeout=5).brokers)
    except (OSError, KafkaException):
        return False
