"""Reads whole topics with a few requests. `Broker.records` opens several connections for each partition."""

from rafka.client.batches.fetch import FetchLimits, FetchPosition, batches_in, fetch_request, fetch_results
from rafka.client.errors import check
from rafka.client.offsets import EARLIEST, TopicPartition
from rafka.client.positions import look_up_histories
from rafka.client.reports.records import offsets_at
from rafka.client.script import call
from rafka.core.api.fetch_response import FetchResponse
from rafka.net.compression import Compression

COMMITTED = FetchLimits(1 << 20, 16 << 20, isolation=1)


def read_topics(topology, names):
    """A script that returns the partition, key and value of each committed record, by existing topic."""
    counts = topology.counts((yield from look_up_histories(topology, names)))
    partitions = [TopicPartition(topic, index) for topic, count in counts.items() for index in range(count)]
    starts = yield from offsets_at(topology, partitions, EARLIEST)
    unread = [FetchPosition(place, topology.topic_id(place.topic), start) for place, start in starts.items()]
    records = {topic: [] for topic in counts}
    codecs = Compression()
    while unread:
        results = fetch_results(unread, (yield from call(fetch_request(unread, COMMITTED), FetchResponse)))
        unread = []
        for position, data in results:
            topic, index = position.place
            check(data.error_code, topic)
            batches = batches_in(
                data.records, position.offset, data.aborted_transactions, data.high_watermark
            )
            for batch in batches:
                rows = batch.rows(codecs, position.offset, data.last_stable_offset)
                records[topic] += [(index, key, value) for key, value, *_ in rows]
            if batches and (offset := batches[-1].header.last_offset + 1) < data.last_stable_offset:
                unread.append(FetchPosition(position.place, position.topic_id, offset))
    return records
