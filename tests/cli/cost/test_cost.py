"""The model of `rafka cost` on figures that can be checked by hand, its price file, and the command on a broker."""

import json
import threading

import pytest

import rafka.testing
from rafka.cli.cost.prices import read_prices
from rafka.client import Producer
from rafka.client.reports.storage.cost import GIB, MONTH_MS, MonthlyCost, StoragePrices, use_of
from rafka.client.reports.storage.description import StorageReport
from rafka.core.api.describe_storage_response import DescribedStorageTopic, DescribeStorageResponse
from rafka.core.api.metadata_response import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from rafka.core.errors import RafkaError
from rafka.core.shape import evolve
from tests.cli.command import in_process

PRICES = StoragePrices(0.1, 0.02, 5, 0.5, 0.01)
FILE = "disk_gib_month = 0.1\nstore_gib_month = 0.02\nthousand_puts = 5\nthousand_gets = 0.5\ncross_zone_gib = 0.01\n"
HOUR_MS = 3_600_000
SETTINGS = {"cleanup.policy": "delete", "segment.bytes": str(GIB), "segment.ms": str(168 * HOUR_MS)}


def sample(counted, nodes=(1, 2, 3), **fields):
    """Broker 1 leads 100 GiB, and has counted so many hours of 1 GiB written and 2 GiB read."""
    rows = {node: DescribedStorageTopic(name="t", disk_bytes=100 * GIB) for node in nodes}
    traffic = {"produced_bytes": counted * GIB, "fetched_bytes": 2 * counted * GIB}
    rows[1] = DescribedStorageTopic(name="t", disk_bytes=100 * GIB, led_bytes=100 * GIB, **traffic | fields)
    return StorageReport({node: DescribeStorageResponse(topics=[row]) for node, row in rows.items()})


def use(first, last, racks="abc", **settings):
    brokers = [MetadataResponseBroker(node_id=node, rack=rack) for node, rack in enumerate(racks, 1)]
    partition = MetadataResponsePartition(leader_id=1, replica_nodes=[1, 2, 3])
    metadata = MetadataResponse(
        brokers=brokers, topics=[MetadataResponseTopic(name="t", partitions=[partition])]
    )
    return use_of(metadata, {"t": SETTINGS | settings}, (first, last), HOUR_MS)


def cost(found, prices=PRICES):
    return found.topics[0].cost(prices, found.zones)


def test_a_plain_topic_costs_its_replicas_and_what_crosses_zones():
    crossing_gib = 730 * (2 + 3 * 2 / 3)
    assert cost(use(sample(5), sample(6))) == MonthlyCost(
        pytest.approx(30), 0, 0, pytest.approx(crossing_gib / 100)
    )


@pytest.mark.parametrize(
    ("racks", "copies"), [("aab", 1), ("aaa", 0), ([None] * 3, 0), ([None, "b", "c"], 0)]
)
def test_only_copies_between_known_racks_count(racks, copies):
    local = evolve(PRICES, producer_cross_zone_share=0, consumer_cross_zone_share=0)
    assert cost(use(sample(0), sample(1), racks), local).traffic == pytest.approx(7.3 * copies)


def test_a_tiered_topic_costs_its_objects_a_put_for_each_segment_and_its_reads():
    last = sample(1, is_tiered=True, stored_bytes=1000 * GIB, store_reads=200)
    by_size, by_time = (
        cost(use(sample(0), last, **more)) for more in ({}, {"segment.ms": str(HOUR_MS // 2)})
    )
    assert (by_size.store, by_size.requests) == pytest.approx((20, 730 * 0.005 + 730 * 0.1))
    assert by_time.requests - by_size.requests == pytest.approx(730 * 0.005)


def test_tiering_would_leave_the_local_retention_and_half_a_segment_on_each_replica():
    (topic,) = use(sample(0), sample(1)).topics
    tiered = topic.tiered(24 * HOUR_MS)
    assert (tiered.disk_bytes, tiered.stored_bytes) == (3 * 24.5 * GIB, 99.5 * GIB)
    assert topic.tiered(MONTH_MS).disk_bytes == topic.disk_bytes


def test_a_diskless_topic_costs_its_measured_bundles_and_its_extents():
    last = sample(1, is_tiered=True)
    last.answers[1].bundle_puts = 1000
    (topic,) = use(sample(0), last, **{"diskless.enable": "true"}).topics
    assert topic.puts == pytest.approx(730 * (1000 + 1 + 12 * 2)), "85 MiB in five minutes are two extents"


def test_a_topic_would_be_diskless_with_one_cache_no_copies_and_four_bundles_a_second():
    (topic,) = use(sample(0), sample(1)).topics
    diskless = topic.diskless()
    assert (diskless.disk_bytes, diskless.stored_bytes, diskless.copied_bytes) == (1.5 * GIB, 100 * GIB, 0)
    assert diskless.puts == pytest.approx(730 * (4 * 3600 + 1 + 12 * 2))
    assert not use(sample(0), sample(1), receipts="on").topics[0].may_be_diskless


@pytest.mark.parametrize("settings", [{"cleanup.policy": "compact,delete"}, {"mirror.state": "mirroring"}])
def test_some_topics_cannot_be_tiered(settings):
    assert not use(sample(0), sample(1), **settings).topics[0].may_be_tiered


def test_a_restart_gives_no_negative_traffic_and_an_absent_broker_is_named():
    found = use(sample(50), sample(1, nodes=(1, 2)))
    assert (found.topics[0].produced_bytes, found.gaps) == (730 * GIB, ["broker 3 has not answered"])


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        (FILE.replace("0.02", "-1"), "prices.toml:2: store_gib_month: expected a price from 0"),
        (FILE.replace("0.02", "nan"), "prices.toml:2: store_gib_month"),
        (FILE.replace("0.02", "0,02"), "prices.toml:2"),
        (FILE.replace("disk_gib", "disk_gb"), "disk_gib_month"),
        (
            FILE + "consumer_cross_zone_share = 67",
            "prices.toml:6: consumer_cross_zone_share: expected a share",
        ),
    ],
)
def test_a_wrong_price_is_refused_with_its_line(tmp_path, text, complaint):
    (tmp_path / "prices.toml").write_text(text)
    with pytest.raises(RafkaError, match=complaint):
        read_prices(tmp_path / "prices.toml")


def test_the_command_prices_what_a_broker_holds_and_takes(tmp_path):
    file = tmp_path / "prices.toml"
    file.write_text(FILE + "producer_cross_zone_share = 1\n", "utf-8-sig", newline="\r\n")
    with (
        rafka.testing.broker(topics={"busy": 1, "idle": 1}) as broker,
        Producer(broker.bootstrap) as producer,
    ):
        ended = threading.Event()

        def write():
            while not ended.wait(0.005):
                producer.send("busy", b"x" * 1000).result()

        def ask(*words):
            done = in_process("cost", file, "--measure", "1", "--json", "-b", broker.bootstrap, *words)
            assert not done.returncode, done.stderr
            return json.loads(done.stdout)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            while not (found := ask())["sum"]["traffic"]:
                assert writer.is_alive()
        finally:
            ended.set()
            writer.join()
        busy, idle = found["topics"]
        assert (busy["topic"], idle["total"], busy["store"]) == ("busy", 0, 0)
        assert busy["disk"] == pytest.approx(busy["disk_bytes"] / GIB * 0.1)
        assert busy["if_tiered"] > busy["total"] > busy["traffic"] > 0, "a small topic gains nothing"
        (tenant,) = ask("--by", "tenant")["tenants"]
        assert (tenant["tenant"], tenant["disk_bytes"] >= busy["disk_bytes"]) == ("(none)", True)
