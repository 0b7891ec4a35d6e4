"""How long a large group of the consumer protocol takes to settle, and what moves when a member leaves.

    python bench/groups.py [--members 1000] [--partitions 2000] [--bootstrap HOST:PORT]

All members join at once, each on its own connection. Like real clients they keep the interval that the coordinator
gives them, and acknowledge a new assignment at once. Without --bootstrap the broker is a Rafka with default settings.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

from peers import ROOT, Rafka

from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest, TopicPartitions
from rafka.core.api.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponse
from rafka.core.coordinator.group.consumer.reconciliation import by_topic, flattened
from rafka.core.message import decode
from rafka.io.limits import raise_descriptor_limit
from rafka.net.kafka.session import request_bytes

sys.path.insert(0, str(ROOT))
from tests.clients.support import create, unique
from tests.jvm.differential.harness import Wire

RESPONSE_HEADER_BYTES = 5


class Member:
    def __init__(self, name, number, streams):
        self.name, self.id, (self.reader, self.writer) = name, f"member-{number}", streams
        self.epoch, self.owned = 0, set()

    async def ask(self, **fields):
        body = ConsumerGroupHeartbeatRequest(
            group_id=self.name, member_id=self.id, member_epoch=self.epoch, **fields
        )
        self.writer.write(
            request_bytes(body, api_key=body.API_KEY, version=1, correlation_id=0, client_id="bench")
        )
        frame = await self.reader.readexactly(int.from_bytes(await self.reader.readexactly(4)))
        response = decode(ConsumerGroupHeartbeatResponse, 1, frame[RESPONSE_HEADER_BYTES:])
        assert not response.error_code, response
        return response

    async def run(self):
        fields = {
            "rebalance_timeout_ms": 300_000,
            "subscribed_topic_names": [self.name],
            "topic_partitions": [],
        }
        while True:
            response = await self.ask(**fields)
            self.epoch, fields = response.member_epoch, {}
            if response.assignment is None:
                await asyncio.sleep(response.heartbeat_interval_ms / 1000)
                continue
            self.owned = set(flattened(response.assignment.topic_partitions))
            rows = [TopicPartitions(topic_id=topic, partitions=some) for topic, some in by_topic(self.owned)]
            fields = {"topic_partitions": rows}


async def settling(members, partitions):
    """Return the seconds until all partitions are evenly spread."""
    start = time.monotonic()
    async with asyncio.timeout(120):
        while True:
            counts = [len(member.owned) for member in members]
            if sum(counts) == partitions and max(counts) - min(counts) <= 1:
                return time.monotonic() - start
            await asyncio.sleep(0.02)


async def measure(bootstrap, name, args):
    address = bootstrap.rsplit(":", 1)
    members = [
        Member(name, number, await asyncio.open_connection(*address)) for number in range(args.members)
    ]
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(member.run()) for member in members]
        print(f"{args.members:,} members settle in {await settling(members, args.partitions):.1f} s")
        await asyncio.sleep(6)
        tasks.pop().cancel()
        leaver = members.pop()
        before = [member.owned for member in members]
        leaver.epoch = -1
        await leaver.ask()
        seconds = await settling(members, args.partitions)
        moved = sum(len(member.owned - old) for member, old in zip(members, before, strict=True))
        print(f"a member with {len(leaver.owned)} partitions leaves: {moved} move, in {seconds:.1f} s")
        for task in tasks:
            task.cancel()


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--members", type=int, default=1000)
    parser.add_argument("--partitions", type=int, default=2000)
    parser.add_argument("--bootstrap", help="a single broker that is already running; it keeps the topic")
    args = parser.parse_args()
    raise_descriptor_limit()
    with tempfile.TemporaryDirectory(prefix="rafka-bench-") as temp, ExitStack() as stack:
        if not args.bootstrap:
            broker = Rafka(Path(temp), "fsync", "auto")
            stack.callback(broker.stop)
            args.bootstrap = broker.bootstrap
        name = create(args.bootstrap, unique("groups"), args.partitions)
        with closing(Wire(args.bootstrap)) as wire:
            wire.find_coordinator(name)
        time.sleep(3)  # for the broker to create the logs and load its coordinator
        asyncio.run(measure(args.bootstrap, name, args))


if __name__ == "__main__":
    main()
