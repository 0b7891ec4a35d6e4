"""What the programs are given, in rounds, and the results that follow from it. Nothing here uses Rafka.

The release processes round 0. Round 1 arrives while its programs are stopped, and the check adds the later rounds.
"""

from collections import Counter, defaultdict

ROUND_SIZE = 6
CITIES = ("Oslo", "Rome")
CUSTOMERS = {"ann": "Oslo", "bob": "Rome", "eve": "Oslo"}
MINUTE_MS, HOUR_MS = 60_000, 3_600_000
FIRST_TIME_MS = 470_000 * HOUR_MS
ORDERS_HEADER = (
    '{"columns":{"id":"int64","fee":"decimal(10,2)","placed":"timestamp(6)","tier":"string"},'
    '"traits":{"database":"postgres","padded":[3]}}'
)
"""The table header of the orders. `tier` is a `char(n)` column of PostgreSQL."""


def numbers(*rounds):
    return [n for index in rounds for n in range(index * ROUND_SIZE, (index + 1) * ROUND_SIZE)]


def visit(n):
    """The labels come in both orders, so that a store which keeps a dict's order has two rows for one key."""
    labels = {"a": 1, "b": 2} if n % 3 else {"b": 2, "a": 1}
    return {"city": CITIES[n % 2], "labels": labels, "amount": n + 1, "at": FIRST_TIME_MS + n * 7_000}


def application_results(rounds):
    """Return the last value of each key, as pairs, for each topic that the applications write."""
    visits = [visit(n) for n in numbers(*rounds)]
    cities = Counter(one["city"] for one in visits)
    minutes = Counter((one["city"], one["at"] - one["at"] % MINUTE_MS) for one in visits)
    hour = {"start": FIRST_TIME_MS, "end": FIRST_TIME_MS + HOUR_MS}
    relayed = [({"key": city, **hour}, count) for city, count in cities.items()]
    return {
        "by-dict": [({"a": 1, "b": 2}, len(visits))],
        "by-set": [(["a", "b"], len(visits))],
        "by-place": [({"city": city, "labels": {"a": 1}}, count) for city, count in cities.items()],
        "by-city": [
            (city, {"amount": sum(one["amount"] for one in visits if one["city"] == city)}) for city in cities
        ],
        "by-minute": [
            ({"key": city, "start": start, "end": start + MINUTE_MS}, count)
            for (city, start), count in minutes.items()
        ],
        "by-hour": [({"key": {"z": 0, "city": city}, **hour}, count) for city, count in cities.items()],
        "relayed-tagged": relayed,
        "relayed-untagged": relayed,
    }


def order_changes(index):
    """Return a round's orders by id. None deletes an order: each round takes away the least and the greatest."""
    changes = {
        n: {
            "id": n,
            "who": list(CUSTOMERS)[n % 3],
            "amount": 100 + (n if n % 2 else -n),
            "fee": f"{n}.50",
            "tier": ("gold", "gold  ", "tin   ")[n % 3],
            "placed": f"2026-0{n % 2 + 1}-{n + 1:02}T08:00:00",
        }
        for n in numbers(index)
    }
    return changes | dict.fromkeys(numbers(index - 1)[-2:] if index else ())


VIEWS = {
    "totals": "SELECT who, count(*) AS orders, sum(amount) AS total FROM latest(orders) GROUP BY who",
    "extremes": "SELECT who, min(amount) AS least, max(amount) AS most FROM latest(orders) GROUP BY who",
    "located": "SELECT o.id, c.city FROM latest(orders) o JOIN latest(customers) c ON o.who = c.name",
    "best": "SELECT id FROM latest(orders) QUALIFY rank() OVER (PARTITION BY who ORDER BY amount DESC) = 1",
    "months": "SELECT substr(placed, 1, 7) AS month, count(*) AS orders FROM latest(orders) GROUP BY ALL",
    "fees": "SELECT id, length(fee) AS digits, fee || ' EUR' AS fee FROM latest(orders)",
    "sizes": "SELECT 'event' AS part, n FROM events UNION ALL SELECT 'total', count(*) FROM events",
    "gold": "SELECT id FROM latest(orders) WHERE tier = 'gold'",
}


def view_results(rounds, release_number):
    """Return the rows of each view. A view goes on comparing padded text as the release that created it did."""
    latest = {}
    for index in rounds:
        latest |= order_changes(index)
    orders = [order for order in latest.values() if order]
    amounts = defaultdict(list)
    for order in orders:
        amounts[order["who"]].append(order["amount"])
    months = Counter(order["placed"][:7] for order in orders)
    events = numbers(*rounds)
    golds = ("gold", "gold  ") if release_number >= 500 else ("gold",)
    return {
        "totals": [{"who": who, "orders": len(own), "total": sum(own)} for who, own in amounts.items()],
        "extremes": [{"who": who, "least": min(own), "most": max(own)} for who, own in amounts.items()],
        "located": [{"id": order["id"], "city": CUSTOMERS[order["who"]]} for order in orders],
        "best": [{"id": order["id"]} for order in orders if order["amount"] == max(amounts[order["who"]])],
        "months": [{"month": month, "orders": count} for month, count in months.items()],
        "fees": [
            {"id": order["id"], "digits": len(order["fee"]), "fee": f"{order['fee']} EUR"} for order in orders
        ],
        "sizes": [{"part": "total", "n": len(events)}, *({"part": "event", "n": n} for n in events)],
        "gold": [{"id": order["id"]} for order in orders if order["tier"] in golds],
    }


SCHEMAS = {
    "avro": {
        "schema": '{"fields": [{"type": {"type": "string"}, "name": "note"}], "name": "shop.Order", "type": "record"}'
    },
    "json": {"schemaType": "JSON", "schema": '{"type": "number", "maximum": 1234567890123456.78}'},
    "protobuf": {
        "schemaType": "PROTOBUF",
        "schema": 'syntax = "proto3"; message Order { string note = 2; int64 id = 1; }',
    },
}
"""The schemas by subject, in the order of their ids. Releases have differed in the text that they store for each."""
NORMALIZED = ("json", "protobuf")
SCHEMA_WORDS = {"avro": '"note"', "json": '"maximum":1234567890123456.', "protobuf": "string note = 2;"}
"""A part of each schema that all its spellings have."""

SECRETS = {"ann": b"a sore throat", "bob": b"a broken leg"}
FORGOTTEN = "bob"
TENANT_RECORD = b"x" * 1000
TENANT_BATCH_BYTES = 61 + 9 + len(TENANT_RECORD)
"""The header of a batch, that of a record, and the value."""

REDIS_IDS = ("5-0", "7-1")
NATS_MESSAGES = 3
LARGE_TRANSACTION_ROWS = 400
CLUSTER_RESOURCE = {
    "apiVersion": "rafka.io/v1alpha1",
    "kind": "RafkaCluster",
    "metadata": {
        "name": "shop",
        "namespace": "test",
        "uid": "frozen",
        "creationTimestamp": "2026-03-01T12:00:00Z",
    },
    "spec": {"nodes": 3, "image": "rafka"},
}
