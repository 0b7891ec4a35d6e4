"""The data of a small shop, for the tests in a browser and their pictures."""

import json
import math
import random
import time

from rafka.client import Admin, Producer
from tests.web.console.support import MARKUP, commit, reject_all

CUSTOMERS = [f"c-{number}" for number in range(101, 109)]
TOPICS = {"orders": 3, "payments": 2, "page-views": 4, "inventory": 1, "emails": 1}
CONNECTORS = {
    "orders-to-postgres": {
        "connector.class": "JdbcSinkConnector",
        "topics": "orders",
        "connection.password": "hunter2",
    }
}
LOG_LINES = [
    "2026-03-01T12:00:00.123Z info    serving host=127.0.0.1 port=9092 partitions=11",
    '2026-03-01T12:04:10.480Z warning dead letters dropped group=mailer reason="dlq.emails does not exist"',
]
LONG_NAME = "odd" + "x" * 200


def order(number):
    chance = random.Random(number)
    item = {"sku": chance.choice(["PEAR-1", "FIG-12", "TEA-40"]), "count": chance.randint(1, 5)}
    content = {
        "id": 48_000 + number,
        "total": chance.randint(500, 25_000) / 100,
        "paid": number % 5 > 0,
        "items": [item],
    }
    return chance.choice(CUSTOMERS).encode(), json.dumps(content).encode()


def fill(cluster, registry):
    for name, partitions in TOPICS.items():
        cluster.create_topic(name, partitions, retention_ms=3 * 86_400_000)
    now_ms, headers = int(time.time() * 1000), {"source": b"checkout", "trace-id": b"4bf92f3577b34da6"}
    with Producer(cluster.bootstrap) as producer:
        for number in range(1200):
            key, value = order(number)
            age_ms = int((1200 - number - 120 * math.sin(number * math.pi / 600)) * 71_003)
            producer.enqueue("orders", value, key=key, headers=headers, timestamp=now_ms - age_ms)
    with Producer(cluster.bootstrap, transactional_id="checkout-1") as producer, producer.transaction():
        producer.send("payments", b'{"order": 48001}')
    cluster.produce("emails", *(json.dumps({"to": name, "template": "receipt"}) for name in CUSTOMERS[:3]))
    cluster.produce(LONG_NAME, MARKUP, b"\xff\0", None, "w" * 5000, key=MARKUP)
    reject_all(cluster, "emails", "mailer", copies=True)
    for group, offset in (("billing", 120), ("search-index", 40), (MARKUP, 0)):
        commit(cluster, group, {("orders", partition): offset for partition in range(3)})
    with Admin(cluster.bootstrap) as admin:
        admin.alter_client_quotas({"user": "analytics"}, {"consumer_byte_rate": 5_000_000})
    fields = [{"name": "id", "type": "long"}, {"name": "coupon", "type": "string", "default": ""}]
    for count in (1, 2):
        schema = json.dumps({"type": "record", "name": "Order", "fields": fields[:count]})
        registry.post("/subjects/orders-value/versions", json={"schema": schema}).raise_for_status()
