"""Runs a seeded workload on Rafka's hot code, and prints all outcomes as JSON, so that two builds can be compared.

python tests/speedups/workloads.py WORKLOAD SEEDS [PROFILE NODES]
"""

import json
import sys
from array import array
from collections.abc import Iterator
from random import Random
from zlib import crc32

from fuzz import batches, commands, frames
from rafka import speedups
from rafka.client.partitioner import murmur2
from rafka.core.api import APIS
from rafka.core.effects import Note
from rafka.core.errors import RafkaError
from rafka.core.events import Connected, Received
from rafka.core.message import Message, encode
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.record.builder import build_batch
from rafka.core.record.columns import BatchEncoder
from rafka.core.record.reader import rows_of, tails_of, values_of
from rafka.core.record.scan import count_items
from rafka.net.kafka import fetch, produce
from tests.core.message.fill import damaged, message

CODECS = {0: produce, 1: fetch}


def exact_copy(data) -> memoryview:
    """Copy bytes into an allocation of their own size, so that AddressSanitizer notices a read beyond either end.

    A `bytes` object has a zero after its content, and a request is usually a part of a larger buffer.
    """
    copy = memoryview(array("B", [0]) * len(data))
    copy[:] = data
    return copy


def described(item: object) -> object:
    """Return an object's content, without the addresses that `repr` would show."""
    if isinstance(item, bytes | bytearray | memoryview):
        return len(item), crc32(item)
    if isinstance(item, list | tuple):
        return [described(part) for part in item]
    if names := item.__slots__ if isinstance(item, Message) else getattr(item, "__match_args__", ()):
        return type(item).__name__, [described(getattr(item, name)) for name in names]
    return repr(item)


def scans(rng: Random) -> Iterator[object]:
    for make in (batches.a_usual_batch, batches.a_batch, batches.records_that_lie):
        batch = make(rng)
        header = Header(batch)
        for data in (batch, damaged(bytes(batch), rng), batch[: rng.randrange(len(batch))]):
            count = header.count + rng.choice((0, 0, 0, 1, -1))
            latest = header.max_timestamp - header.base_timestamp + rng.choice((0, 0, 0, 2**64, -1))
            items_max = rng.choice((2**63, 4))
            yield count_items(exact_copy(data), HEADER_BYTES, count, latest, items_max, rng.random() < 0.5)


def records(rng: Random) -> Iterator[object]:
    """Decode valid and damaged batches as a client does, hash their keys, and encode their records again."""
    for make in (batches.a_usual_batch, batches.a_batch, batches.records_that_lie):
        batch = bytes(make(rng))
        header, body = batch[:HEADER_BYTES], batch[HEADER_BYTES:]
        for data in (batch, header + damaged(body, rng), header + body[: rng.randint(0, len(body))]):
            for read in (values_of, tails_of, rows_of):
                try:
                    result = read(data)
                except RafkaError as error:
                    result = []
                    yield repr(error)
                yield described(result)
            yield [murmur2(key or b"") for key, *_ in result]
            encoder = BatchEncoder(rng.choice((100, 1000, 1 << 20)))
            encoder.add([(key, value, headers, time % (1 << 62)) for key, value, headers, time, _ in result])
            yield described([build_batch(encoded, timestamp=0) for encoded in encoder.batches])


def codecs(rng: Random) -> Iterator[object]:
    for key, codec in CODECS.items():
        api = APIS[key]
        version = rng.randint(api.first_version, api.last_version)
        body = bytes(encode(message(api.request, version, rng), version))
        for data in (body, damaged(body, rng), body[: rng.randrange(len(body))]):
            try:
                yield described(codec.decode_request(version, exact_copy(data)))
            except RafkaError as error:
                yield repr(error)
        yield described(codec.encode_response(version, message(api.response, version, rng)))


def sessions(rng: Random) -> Iterator[object]:
    for make in (frames.a_damaged_plain_produce, frames.a_damaged_fetch, frames.a_damaged_request):
        harness, attacker = frames.Harness(), frames.Attacker(frames.HONEST + 1, make(rng))
        harness.attackers[attacker.conn] = attacker
        harness.turn(Connected(attacker.conn, "a", "h", 1))
        while attacker.may_send:
            event = attacker.next_event(rng)
            if isinstance(event, Received):
                event = Received(event.conn, exact_copy(event.data))
            for effect in harness.turn(*filter(None, [event])):
                yield repr(effect) if isinstance(effect, Note) else described(effect)


def fuzzers(rng: Random) -> Iterator[object]:
    for fuzzer in (frames, commands, *[batches] * 5):
        fuzzer.attack(rng.getrandbits(32))
        yield fuzzer.__name__


def simulations(rng: Random, profile: str, nodes: str) -> Iterator[object]:
    from rafka.sim.profile import profile_of, with_nodes
    from rafka.sim.run import run

    outcome = run(rng.getrandbits(16), with_nodes(profile_of(profile), int(nodes)), time_ms=700)
    assert outcome.is_ok, outcome.violation
    yield outcome.trace_hash


def library_clients(rng: Random) -> Iterator[object]:
    """Simulate a cluster whose producers, readers and group members all use `rafka.client`."""
    from attrs import evolve

    from rafka.sim.profile import profile_of
    from rafka.sim.run import run

    knobs = {
        "library_share": 1.0,
        "producers": 2,
        "readers": 2,
        "groups": 1,
        "members": 2,
        "batch_records": 10,
    }
    outcome = run(rng.getrandbits(16), evolve(profile_of("default"), knobs=knobs), time_ms=700)
    assert outcome.is_ok, outcome.violation
    yield outcome.trace_hash
    yield from (name for name, count in outcome.checked.items() if count and name.startswith("library:"))


if __name__ == "__main__":
    name, seeds, *options = sys.argv[1:]
    result = [list(globals()[name](Random(seed), *options)) for seed in range(int(seeds))]
    print(json.dumps({"is_compiled": speedups.MODULE is not None, "result": result}))
