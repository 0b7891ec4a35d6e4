"""A consumer of the compacted topic that is as easily stopped by empty batches as KafkaJS 2.2 and kafka-go 0.4.

    CO4   no response stops one of these clients: it has a record or a marker, and no two empty batches in a row

KafkaJS takes its next offset from the records of a response, so it repeats a fetch that returns only empty batches
for ever. kafka-go reads one further header when it meets an empty batch, and panics if that batch is empty too. The
reader uses their versions of Fetch, and moves its position as KafkaJS does. Its scans are also checked for CO1 to CO3
(`compaction.py`), which notices a record that the broker has left out together with the empty batches.
"""

from itertools import pairwise
from typing import Final

from rafka.client.offsets import TopicPartition
from rafka.core.errors import CorruptRecord
from rafka.core.record.batch import Batch
from rafka.core.record.builder import records_of
from rafka.core.replication.follower import whole_batches
from rafka.core.time_units import MS
from rafka.sim.clients import requests
from rafka.sim.clients.broker_route import BrokerRoute
from rafka.sim.clients.compaction import CompactedTopic
from rafka.sim.clients.scripted_client import Wait, WorkloadScript, WorkloadSubscript
from rafka.sim.oracles.ledger import Violation
from rafka.sim.random_streams import RandomStream

FETCH_VERSIONS: Final = (10, 11)
"""Those of kafka-go and KafkaJS."""
FETCH_BYTES: Final = (1, 300, 1 << 20)
PAUSE_MS: Final = 200
"""The average pause between two scans."""


def read_strictly(
    keyed: CompactedTopic, _name: str, route: BrokerRoute, chance: RandomStream
) -> WorkloadScript:
    """Scan random partitions of the topic until the run is over."""
    while not keyed.shared.is_over:
        place = chance.one_of(*keyed.places)
        if (yield from route.to_leader(place.topic, place.partition)):
            yield from _scan(keyed, place, route, chance.one_of(*FETCH_VERSIONS), chance.one_of(*FETCH_BYTES))
        yield Wait(2 * PAUSE_MS * chance.draw())


def _scan(
    keyed: CompactedTopic, place: TopicPartition, route: BrokerRoute, version: int, size_bytes: int
) -> WorkloadSubscript:
    """Read a partition from offset 0 to its end. Any error ends the scan, because `KeyedReader` judges those."""
    shared = keyed.shared
    acked_before, begun_ns = dict(keyed.book(place).acked), shared.clock.time_ns
    acked_end = max(acked_before.values(), default=-1) + 1
    scanned: dict[int, str] = {}
    position = 0
    while not shared.is_over:
        response = yield from route.ask(requests.fetch(position, size_bytes, *place), version)
        data = response.responses[0].partitions[0] if response and response.responses else None
        if data is None or data.error_code:
            return
        try:
            batches = whole_batches(memoryview(bytes(data.records or b"")))
        except CorruptRecord:
            return
        if not batches:
            if position >= max(acked_end, data.high_watermark):
                keyed.read(place, acked_before, scanned, (shared.clock.time_ns - begun_ns) / MS)
            return
        _check_readable(keyed, place, position, batches)
        next_position = position + 1  # where KafkaJS goes if all records lie before its position
        for batch, header in batches:
            for record in records_of(batch, shared.codecs):
                next_position = max(next_position, record.offset + 1)
                if record.offset >= position and not header.is_control:
                    scanned[record.offset] = (dict(record.headers)["record"] or b"").decode()
                    keyed.is_at(place, record.offset, scanned[record.offset])
        position = next_position


def _check_readable(
    keyed: CompactedTopic, place: TopicPartition, position: int, batches: list[Batch]
) -> None:
    """Raise CO4 if KafkaJS or kafka-go would not get past a response."""
    counts, ledger = [header.count for _, header in batches], keyed.shared.ledger
    if any(counts) and (0, 0) not in pairwise(counts):
        ledger.count("compacted: strict responses")
    # The batch that moves these clients on may be the one that a fault has corrupted.
    elif not ledger.may_be_corrupt(str(place)):
        raise Violation("CO4", f"{place}: the batches at offset {position} have {counts} records")
