"""Reads a scenario's topic in each of the ways in `ReaderKind`, and checks the result against the model."""

import re

from rafka.client import make_consumer, make_share_consumer
from rafka.client.batches.fetch import batches_in
from rafka.client.offsets import EARLIEST, TopicPartition
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.config.resource_types import GROUP
from rafka.sim.clients.library_driver import TimedWait
from rafka.sim.native.terminal import LineTerminal
from tests.combinations.cases import ReaderKind

FOREIGN_FETCH_VERSION = 10
POLL_MS = 100
PATIENCE_MS = 20_000
SURPLUS_MS = 300
"""How long a reader goes on after the last expected record, to notice records that it should not get."""


def check_reader(scenario, reader):
    model, clients, topic = scenario.model, scenario.clients, scenario.topic
    reading = {"is_committed": reader in (ReaderKind.COMMITTED, ReaderKind.SHARE_GROUP, ReaderKind.NATIVE)}
    if reader is ReaderKind.BY_TIME:
        reading["since_ms"] = model.records[len(model.records) // 2].timestamp if model.records else 1
    expected_offsets = {record.offset for record in model.required(**reading)}

    def consume(machine, client):
        if reader in (ReaderKind.CLASSIC_GROUP, ReaderKind.SHARE_GROUP):
            machine.subscribe([topic], client.now)
        else:
            machine.assign([TopicPartition(topic, 0)])
            machine.seek_to([TopicPartition(topic, 0)], reading.get("since_ms", EARLIEST))
        received, until_ms = [], client.now.wall + PATIENCE_MS
        while client.now.wall < until_ms:
            readable = (
                machine.readable() if reader is ReaderKind.SHARE_GROUP else machine.readable(client.now)
            )
            yield TimedWait(readable, POLL_MS)
            machine.stop_waiting(readable)
            polled = machine.poll(client.now)
            received += [
                (record.offset, record.key, record.value) for record in polled if not record.partition
            ]
            if machine.assignment() and expected_offsets <= {offset for offset, _, _ in received}:
                until_ms = min(until_ms, client.now.wall + SURPLUS_MS)
        assert machine.assignment(), "the reader got no partition"
        return received

    if reader is ReaderKind.NATIVE:
        received = _fetch_natively(scenario)
    elif reader is ReaderKind.SHARE_GROUP:
        clients.admin("alter_configs", "readers", {"share.auto.offset.reset": "earliest"}, kind=GROUP)
        received = clients.run(make_share_consumer, consume, group_id="readers")
    else:
        settings = {"isolation_level": "read_committed" if reading["is_committed"] else "read_uncommitted"}
        if reader is ReaderKind.CLASSIC_GROUP:
            settings |= {"group_id": "readers", "auto_offset_reset": "earliest"}
        received = clients.run(make_consumer, consume, fetch_max_wait_ms=POLL_MS, **settings)
    model.check_read(received, **reading)


def check_batches(scenario):
    """Fetch the whole partition as another project's client does, and check that Kafka could have sent the batches.

    Rafka's own client will not do, because it is sent the batches as they are stored.
    """
    model, headers = scenario.model, []

    def fetch_all():
        offset = model.start
        while offset < model.end:
            wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
            topics = [FetchTopic(topic=scenario.topic, partitions=[wanted])]
            (response,) = yield [
                FetchRequest(topics=topics, max_wait_ms=POLL_MS, min_bytes=1, max_bytes=1 << 20)
            ]
            (data,) = response.responses[0].partitions
            assert not data.error_code
            received = [batch.header for batch in batches_in(data.records, offset, None, model.end)]
            # A client skips a marker that lies before its fetch offset. The broker uses one to bridge a gap.
            headers.extend(
                header for header in received if header.base_offset >= offset or not header.is_control
            )
            offset = received[-1].last_offset + 1 if received else offset

    client = scenario.world.add_script("foreign-consumer", fetch_all())
    client.address = scenario.site.leader(scenario.stored_name).address, scenario.kafka_port
    client.version = FOREIGN_FETCH_VERSION
    scenario.world.run(lambda: client.is_done, limit_ms=PATIENCE_MS)
    model.check_kafka_could_have_made(headers)


def _fetch_natively(scenario):
    leader = scenario.site.leader(scenario.stored_name)

    def make_terminal(servers, settings, environment):
        return LineTerminal(make_consumer(servers, settings, environment).settings)

    def type_commands(terminal, _client):
        terminal.dial(leader.address, scenario.native_port)
        assert (yield from terminal.hear("* OK"))
        terminal.say(f"a FETCH {scenario.topic}/0 {scenario.model.start}:*")
        for _ in range(10):
            if completion := (yield from terminal.hear("a ")):
                break
        assert completion.startswith("a OK"), terminal.lines
        return "\n".join(terminal.lines)

    response = scenario.site.run(make_terminal, type_commands)
    records = re.findall(r'RECORD (\d+) \d+ \w+ "(.*?)" "(.*?)"', response)
    return [(int(offset), key.encode(), value.encode()) for offset, key, value in records]
