"""A running broker on a small file system that is really full, and then is not: nothing is lost, nothing is restarted.

Full are the bytes, or the inodes, in which case files that are there may grow and no file can be made.
"""

import contextlib
import re
from dataclasses import dataclass, field

import pytest

from rafka.core.api.create_topics_request import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from rafka.core.api.offset_fetch_request import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from rafka.core.errors import ErrorCode
from rafka.testing.client import ask
from tests.clients.support import read, until
from tests.io.brokers import Ballast, Broker, Sender
from tests.io.support import KIB, REAL

MANY = 2000
"""More than fits into the rest of a block."""
NO_JOURNAL = {"log.journal.bytes": "0"}
"""For tests that count on the last block or inode: a journal gives its own back when a write finds none."""


@pytest.fixture(params=[*(pytest.param(one, marks=pytest.mark.long) for one in REAL[:-1]), REAL[-1]])
def driver(request):
    """CI takes the best driver here. The other meets a full disk at its start, and in test_broker_faults.py."""
    return request.param


@dataclass
class Client:
    """Asks for one thing at a time, once, and says how it ended by the error's name."""

    port: int
    made: list[str] = field(default_factory=list)
    committed: int = -1

    def create(self, name, **configs):
        settings = [CreatableTopicConfig(name=k.replace("_", "."), value=str(v)) for k, v in configs.items()]
        topic = CreatableTopic(name=name, num_partitions=1, replication_factor=1, configs=settings)
        (answer,) = ask(self.port, CreateTopicsRequest(topics=[topic], timeout_ms=10_000))
        code = ErrorCode(answer.topics[0].error_code)
        if code is ErrorCode.NONE:
            self.made.append(name)
        return code.name

    def delete(self, name):
        request = DeleteTopicsRequest(topics=[DeleteTopicState(name=name)], topic_names=[name])
        code = ErrorCode(ask(self.port, request)[0].responses[0].error_code)
        if code is ErrorCode.NONE:
            self.made.remove(name)
        return code.name

    def configure(self, topic, key, text):
        alteration = AlterableConfig(name=key, config_operation=0, value=text)
        resource = AlterConfigsResource(resource_type=2, resource_name=topic, configs=[alteration])
        request = IncrementalAlterConfigsRequest(resources=[resource])
        return ErrorCode(ask(self.port, request)[0].responses[0].error_code).name

    def commit(self, offset):
        partition = OffsetCommitRequestPartition(partition_index=0, committed_offset=offset)
        topic = OffsetCommitRequestTopic(name="orders", topic_id=self.id_of("orders"), partitions=[partition])
        request = OffsetCommitRequest(
            group_id="g", generation_id_or_member_epoch=-1, member_id="", topics=[topic]
        )
        code = ErrorCode(ask(self.port, request)[0].topics[0].partitions[0].error_code)
        if code is ErrorCode.NONE:
            self.committed = offset
        return code.name

    def offset(self):
        topic = OffsetFetchRequestTopics(name="orders", topic_id=self.id_of("orders"), partition_indexes=[0])
        group = OffsetFetchRequestGroup(group_id="g", topics=[topic])
        request = OffsetFetchRequest(groups=[group], require_stable=True)
        (found,) = until(
            lambda: [one for one in ask(self.port, request)[0].groups if not one.error_code],
            "the group is loaded",
        )
        return found.topics[0].partitions[0].committed_offset

    def names(self):
        (found,) = ask(self.port, MetadataRequest(topics=None))
        return {topic.name for topic in found.topics if not topic.is_internal}

    def id_of(self, topic):
        (found,) = ask(self.port, MetadataRequest(topics=[MetadataRequestTopic(name=topic)]))
        return found.topics[0].topic_id

    def start_of(self, topic):
        partition = ListOffsetsPartition(partition_index=0, timestamp=-2)
        request = ListOffsetsRequest(topics=[ListOffsetsTopic(name=topic, partitions=[partition])])
        return ask(self.port, request)[0].topics[0].partitions[0].offset

    def begin(self):
        """Make the topic, and let a group have a coordinator and an offset."""
        assert self.create("orders", segment_bytes=1 << 20, file_delete_delay_ms=0) == "NONE"
        ask(self.port, FindCoordinatorRequest(coordinator_keys=["g"]))
        until(lambda: self.commit(1) == "NONE", "the group has a coordinator")

    def until_refused(self, attempt):
        """Do it again and again, with numbers; how it was refused at last."""
        for number in range(2, MANY):
            name = attempt(number)
            if name != "NONE":
                return name
        raise AssertionError("it is never refused")


def held(broker, sender, client):
    """Assert that all that was acknowledged is there: records, offsets and topics."""
    for topic, values in sender.acknowledged.items():
        assert [message.value() for message in read(broker.address, topic, len(values))] == values
    assert client.offset() == client.committed
    assert client.names() == set(client.made)


def test_records_offsets_and_metadata_are_refused_while_it_is_full_and_taken_again(driver, tmp_path):
    ballast = Ballast(tmp_path / "small")
    print("the full disk is", ballast.how)
    try:
        data = ballast.directory / "data"
        with Broker(tmp_path, driver, data=data, prefix=ballast.prefix, settings=NO_JOURNAL) as broker:
            sender, client = Sender(broker.address), Client(broker.port)
            client.begin()
            assert {client.create(name) for name in ("empty", *(f"doomed{n}" for n in range(2, 9)))} == {
                "NONE"
            }
            assert sender.send("orders", 20) == [""] * 20
            ballast.fill(broker)
            assert sender.send("orders", 1, 20 * KIB) == sender.send("empty") == ["KAFKA_STORAGE_ERROR"]
            assert (
                client.until_refused(client.commit) == "NOT_COORDINATOR"
            )  # as Kafka says it: look for another
            assert client.until_refused(lambda n: client.create(f"t{n}")) == "KAFKA_STORAGE_ERROR"
            # The rest of the block was too small for a topic, but may take a few of these.
            assert client.until_refused(lambda n: client.delete(f"doomed{n}")) == "KAFKA_STORAGE_ERROR"
            assert (
                client.until_refused(lambda n: client.configure("orders", "flush.ms", str(n)))
                == "KAFKA_STORAGE_ERROR"
            )
            held(broker, sender, client)
            ballast.empty(broker)
            until(lambda: sender.send("orders", 1, 20 * KIB) == [""], "records are taken again")
            until(lambda: sender.send("empty") == [""], "a log is begun")
            until(lambda: client.commit(5000) == "NONE", "offsets are taken again")
            until(lambda: client.create("after") == "NONE", "topics are made again")
            assert sender.send("after") == [""]
            assert client.configure("orders", "retention.ms", "-1") == "NONE"
            assert client.delete("doomed8") == "NONE"
            held(broker, sender, client)
            assert "offline" not in broker.log_output
        if not ballast.prefix:  # a namespace of its own, and the disk in it, has ended with the broker
            with Broker(tmp_path, driver, data=ballast.directory / "data") as broker:
                client.port = broker.port
                held(broker, sender, client)
    finally:
        ballast.close()


def real(tmp_path, **sizes):
    ballast = Ballast(tmp_path / "small", **sizes)
    if not ballast.is_real:
        pytest.skip("nothing can be mounted here")
    return ballast


def test_where_no_file_can_be_made_a_log_begins_its_next_segment_once_one_can(driver, tmp_path):
    ballast = real(tmp_path, mebibytes=8, inodes=200)
    try:
        data = ballast.directory / "data"
        with Broker(tmp_path, driver, data=data, prefix=ballast.prefix, settings=NO_JOURNAL) as broker:
            sender, client = Sender(broker.address), Client(broker.port)
            client.begin()
            assert client.create("empty") == "NONE"
            assert sender.send("orders", 20) == [""] * 20
            ballast.take_inodes(broker)
            assert sender.send("empty") == ["KAFKA_STORAGE_ERROR"]
            sent = [error for _ in range(15) for error in sender.send("orders", 1, 100 * KIB)]
            assert set(sent) == {"", "KAFKA_STORAGE_ERROR"}, "the first segment takes what it has room for"
            held(broker, sender, client)
            ballast.empty(broker)
            until(lambda: sender.send("orders", 1, 100 * KIB) == [""], "the next segment is begun")
            until(lambda: sender.send("empty") == [""], "the directory is made")
            assert sender.send("orders", 20, 100 * KIB) == [""] * 20
            held(broker, sender, client)
            assert "offline" not in broker.log_output
    finally:
        ballast.close()


def test_topics_can_be_deleted_while_the_disk_is_full_and_that_makes_room(driver, tmp_path):
    ballast = real(tmp_path, mebibytes=8)
    try:
        with Broker(tmp_path, driver, data=ballast.directory / "data", prefix=ballast.prefix) as broker:
            sender, client = Sender(broker.address), Client(broker.port)
            client.begin()
            doomed = [f"doomed-{number}" for number in range(100)]
            assert {client.create(name) for name in doomed} == {"NONE"}
            assert sender.send("orders", 20) == sender.send("doomed-0", 20, 50 * KIB) == [""] * 20
            ballast.fill(broker)
            assert sender.send("orders", 1, 100 * KIB) == ["KAFKA_STORAGE_ERROR"]
            assert {client.delete(name) for name in reversed(doomed)} == {"NONE"}
            until(lambda: sender.send("orders", 1, 100 * KIB) == [""], "there is room")
            del sender.acknowledged["doomed-0"]
            held(broker, sender, client)
            # Its index may wait for room; its records may not.
            assert not re.search(r" error .*__cluster_metadata|__cluster_metadata\S*\.log", broker.log_output)
    finally:
        ballast.close()


def test_retention_makes_room_on_a_full_disk_by_itself(driver, tmp_path):
    ballast = real(tmp_path, mebibytes=8)
    often = {"log.retention.check.interval.ms": "200"}
    try:
        with Broker(
            tmp_path, driver, data=ballast.directory / "data", prefix=ballast.prefix, settings=often
        ) as broker:
            sender, client = Sender(broker.address), Client(broker.port)
            client.begin()
            assert sender.send("orders", 40, 100 * KIB) == [""] * 40
            ballast.fill(broker)
            assert sender.send("orders", 1, 100 * KIB) == ["KAFKA_STORAGE_ERROR"]
            assert client.configure("orders", "retention.bytes", "1048576") == "NONE"
            until(lambda: sender.send("orders", 1, 100 * KIB) == [""], "there is room")
            start = client.start_of("orders")
            assert start > 0
            kept = sender.acknowledged["orders"][start:]
            found = [message.value() for message in read(broker.address, "orders", len(kept), offset=start)]
            assert found == kept
    finally:
        ballast.close()


@pytest.mark.long_cases("indexes, killed-deletion", "reserve, killed-deletion", "reserve, no inodes-deletion")
@pytest.mark.parametrize(
    ("left", "remedy"),
    [
        ("reserve", "retention"),
        ("reserve, killed", "deletion"),
        ("reserve, no inodes", "deletion"),
        ("preallocation, killed", "retention"),
        ("indexes, killed", "deletion"),
    ],
)
def test_a_broker_starts_on_a_full_disk_serves_reads_and_makes_room(tmp_path, left, remedy):
    """Directories of earlier versions have no reserve file, and copies of them no preallocated blocks either."""
    ballast = real(tmp_path, mebibytes=8, inodes=300)
    data, often = ballast.directory / "data", {"log.retention.check.interval.ms": "200"}
    try:
        if not ballast.is_mounted:
            pytest.skip("the file system would not outlive the first broker")
        with Broker(tmp_path, REAL[0], data=data) as broker:
            sender, client = Sender(broker.address), Client(broker.port)
            client.begin()
            assert client.create("next") == "NONE"
            assert [sender.send("orders", 1, 100 * KIB) for _ in range(40)] == [[""]] * 40
            if "killed" in left:
                broker.process.kill()
                broker.process.wait()
                (tmp_path / "ready").unlink()
        if "reserve" not in left:
            (data / ".reserve").unlink()
        if "indexes" in left:
            (segment,) = data.glob("__cluster_metadata-0/*.log")
            segment.write_bytes(segment.read_bytes())
        (ballast.take_inodes if "inodes" in left else ballast.fill)(broker)
        with Broker(tmp_path, REAL[0], data=data, settings=often) as broker:
            client.port = broker.port
            held(broker, sender, client)
            sender = Sender(broker.address)
            assert sender.send("next", 1, 100 * KIB) == ["KAFKA_STORAGE_ERROR"]
            if remedy == "retention":
                assert client.configure("orders", "retention.ms", "1") == "NONE"
            else:
                assert client.delete("orders") == "NONE"
            until(lambda: sender.send("next", 1, 100 * KIB) == [""], "there is room")
            assert ("leader epochs raised" in broker.log_output) == ("killed" in left)
            assert "offline" not in broker.log_output
            assert (data / ".reserve").stat().st_size == 128 * KIB
    finally:
        ballast.close()


@pytest.mark.parametrize("is_killed", [False, True])
def test_the_journal_gives_its_space_to_the_logs_on_a_full_disk(tmp_path, is_killed):
    ballast = real(tmp_path, mebibytes=8)
    data = ballast.directory / "data"
    try:
        if not ballast.is_mounted:
            pytest.skip("the file system would not outlive the first broker")
        with Broker(tmp_path, REAL[0], data=data) as broker:
            sender, client = Sender(broker.address), Client(broker.port)
            client.begin()
            until(
                lambda: sender.send("orders", 1, 40 * KIB) and journal_bytes(data) > 400 * KIB, "it has grown"
            )
            ballast.fill(broker)
            if is_killed:
                broker.process.kill()
                broker.process.wait()
                (tmp_path / "ready").unlink()
            else:
                until(lambda: sender.send("orders", 1, 40 * KIB) == [""], "there is room")
        with Broker(tmp_path, REAL[0], data=data) as broker:
            client.port = broker.port
            held(broker, sender, client)
            assert ("journal replayed" in broker.log_output) == is_killed
    finally:
        ballast.close()


def journal_bytes(data):
    with contextlib.suppress(FileNotFoundError):  # a checkpoint may remove a file
        return sum(file.stat().st_size for file in data.glob("journal/*"))
    return 0
