"""The 23 queries of the Nexmark benchmark, q0 to q22, as views. Each is compared with the same query in DuckDB.

Nexmark models an auction site with three streams: people, auctions and bids. The queries are written here from their
descriptions, and break ties so that each has one right answer.
"""

import json
from collections import Counter
from datetime import datetime, timedelta
from random import Random

import duckdb
import pytest

from rafka.client.views import ViewSource
from rafka.core.errors import RafkaError
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.streams import TestDriver
from tests.sql.generated_queries import comparable, deliver

TABLES = {
    "people": {
        "id": "BIGINT",
        "name": "VARCHAR",
        "city": "VARCHAR",
        "state": "VARCHAR",
        "joined": "TIMESTAMP",
    },
    "auctions": {
        "id": "BIGINT",
        "item": "VARCHAR",
        "seller": "BIGINT",
        "category": "BIGINT",
        "opened": "TIMESTAMP",
        "closes": "TIMESTAMP",
    },
    "bids": {
        "id": "BIGINT",
        "auction": "BIGINT",
        "bidder": "BIGINT",
        "price": "BIGINT",
        "channel": "VARCHAR",
        "url": "VARCHAR",
        "placed": "TIMESTAMP",
    },
    "labels": {"id": "BIGINT", "label": "VARCHAR"},
}
VALID_BIDS = "FROM auctions a, bids b WHERE b.auction = a.id AND b.placed BETWEEN a.opened AND a.closes"
WINNING_BIDS = f"""SELECT a.id, a.seller, b.bidder, b.price, b.placed {VALID_BIDS}
    QUALIFY row_number() OVER (PARTITION BY a.id ORDER BY b.price DESC, b.placed, b.id) = 1"""
PRICE_BANDS = ("true", "price < 300", "price >= 300 AND price < 700", "price >= 700")
BY_BAND = ", ".join(
    f"count({counted}) FILTER ({band})"
    for counted in ("*", "DISTINCT bidder", "DISTINCT auction")
    for band in PRICE_BANDS
)
QUERIES = {
    "q0 pass through": "SELECT auction, bidder, price, placed FROM bids",
    "q1 currency conversion": "SELECT auction, bidder, price * 0.908 AS euros, placed FROM bids",
    "q2 selection": "SELECT auction, price FROM bids WHERE auction % 3 = 0",
    "q3 local items": """SELECT p.name, p.city, p.state, a.id FROM auctions a, people p
        WHERE a.seller = p.id AND a.category = 1 AND p.state IN ('OR', 'ID', 'CA')""",
    "q4 average closing price of a category": f"""SELECT category, avg(closing)
        FROM (SELECT a.category, max(b.price) AS closing {VALID_BIDS} GROUP BY a.id, a.category) GROUP BY category""",
    "q5 hot items": """WITH counts AS (
            SELECT start, auction, count(*) AS n FROM bids, generate_series(
                time_bucket(INTERVAL 2 SECOND, placed) - INTERVAL 8 SECOND, placed, INTERVAL 2 SECOND) hops(start)
            GROUP BY start, auction)
        SELECT start, auction, n FROM counts c WHERE n >= (SELECT max(n) FROM counts WHERE start = c.start)""",
    "q6 average of a seller's last ten sales": f"""SELECT seller,
        avg(price) OVER (PARTITION BY seller ORDER BY placed, id ROWS 9 PRECEDING) FROM ({WINNING_BIDS})""",
    "q7 highest bid": """SELECT b.auction, b.price, b.bidder, b.placed FROM bids b,
        (SELECT time_bucket(INTERVAL 10 SECOND, placed) AS start, max(price) AS highest FROM bids GROUP BY start) w
        WHERE b.price = w.highest AND b.placed >= w.start AND b.placed < w.start + INTERVAL 10 SECOND""",
    "q8 new sellers": """SELECT id, name, time_bucket(INTERVAL 10 SECOND, joined) AS start FROM people p
        WHERE EXISTS (FROM auctions WHERE seller = p.id
            AND time_bucket(INTERVAL 10 SECOND, opened) = time_bucket(INTERVAL 10 SECOND, joined))""",
    "q9 winning bids": WINNING_BIDS,
    "q10 log by day and minute": "SELECT auction, price, placed::DATE, strftime(placed, '%H:%M') FROM bids",
    "q11 sessions": """WITH gaps AS (
            SELECT bidder, placed, placed - lag(placed) OVER (PARTITION BY bidder ORDER BY placed) AS gap FROM bids),
        numbered AS (SELECT bidder, placed,
            count(*) FILTER (gap >= INTERVAL 10 SECOND) OVER (PARTITION BY bidder ORDER BY placed) AS visit FROM gaps)
        SELECT bidder, count(*), min(placed), max(placed) + INTERVAL 10 SECOND FROM numbered GROUP BY bidder, visit""",
    "q13 side input": "SELECT b.auction, b.price, l.label FROM bids b JOIN labels l ON b.auction % 4 = l.id",
    "q14 calculation": """SELECT auction, price * 0.908 AS euros, len(url) - len(replace(url, 'c', '')) AS letters,
        CASE WHEN hour(placed) BETWEEN 8 AND 18 THEN 'day' WHEN hour(placed) NOT IN (7, 19) THEN 'night' END AS period
        FROM bids WHERE euros BETWEEN 100 AND 800""",
    "q15 bids of a day": f"SELECT placed::DATE AS day, {BY_BAND} FROM bids GROUP BY day",
    "q16 bids of a channel": f"""SELECT channel, placed::DATE AS day, max(strftime(placed, '%H:%M')), {BY_BAND}
        FROM bids GROUP BY channel, day""",
    "q17 bids of an auction": f"""SELECT auction, placed::DATE AS day, min(price), max(price), avg(price), sum(price),
        {", ".join(f"count(*) FILTER ({band})" for band in PRICE_BANDS)} FROM bids GROUP BY auction, day""",
    "q18 last bid": """SELECT auction, bidder, price FROM (SELECT *,
        row_number() OVER (PARTITION BY bidder, auction ORDER BY placed DESC, id) AS age FROM bids) WHERE age <= 1""",
    "q19 top ten bids": """SELECT auction, id, row_number() OVER (PARTITION BY auction ORDER BY price DESC, id) AS place
        FROM bids QUALIFY place <= 10""",
    "q20 bids with their auctions": """SELECT b.id, b.price, a.item, a.seller
        FROM bids b JOIN auctions a ON b.auction = a.id WHERE a.category = 1""",
    "q21 channel ids": """SELECT auction, channel, coalesce(list_position(['app', 'shop'], lower(channel))::VARCHAR,
        nullif(regexp_extract(url, '[?&]channel=([^&]*)', 1), '')) AS number FROM bids WHERE number IS NOT NULL""",
    "q22 URL directories": "SELECT auction, split_part(url, '/', 4), split_part(url, '/', 5) FROM bids",
}
IN_EVERY_RUN = ("q4",)


def auction_site(random):
    """Return the records of 40 seconds around midnight, as (topic, key, value), in no order."""

    def moment(start=0, end=40):
        return str(
            datetime.fromisoformat("2026-01-01 23:59:40") + timedelta(seconds=random.randrange(start, end))
        )

    def url():
        query = random.choice(["", f"?channel={random.randrange(9)}"])
        return f"https://example.com/{random.choice('abc')}/{random.choice('cde')}/item{query}"

    rows = {
        "people": [
            (f"person {n}", "town", random.choice(["OR", "CA", "NY"]), moment(0, 20)) for n in range(6)
        ],
        "auctions": [(f"item {n}", random.randrange(6), n % 3, moment(0, 20), moment(20)) for n in range(12)],
        "bids": [
            (
                auction,
                random.randrange(6),
                random.randrange(1000),
                random.choice(["App", "web"]),
                url(),
                moment(),
            )
            for auction in random.choices(range(12), weights=range(1, 13), k=120)
        ],
        "labels": [(label,) for label in "xyz"],
    }
    records = [
        (topic, str(number), dict(zip(TABLES[topic], (number, *cells), strict=True)))
        for topic, table in rows.items()
        for number, cells in enumerate(table)
    ]
    return random.sample(records, len(records))


def view_of(query):
    sources = {
        name: ViewSource(name, columns, {field: field for field in columns})
        for name, columns in TABLES.items()
    }
    view = definition_of("v", query, sources, 2, {}, is_view=True)
    return TestDriver(ViewPlanner(view.query, sources, None).topology(view), partitions=2)


def in_duckdb(query, records):
    database = duckdb.connect(config={"threads": 1})
    for topic, columns in TABLES.items():
        rows = json.dumps([value for name, _, value in records if name == topic])
        database.execute(
            f"CREATE TABLE {topic} AS SELECT unnest(from_json(?, '{json.dumps([columns])}'), max_depth := 2)",
            [rows],
        )
    return Counter(
        comparable(line) for (line,) in database.execute(f"SELECT to_json(r) FROM ({query}) r").fetchall()
    )


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=() if name.split()[0] in IN_EVERY_RUN else pytest.mark.long)
        for name in QUERIES
    ],
)
def test_a_query_equals_duckdb(name):
    driver, records = view_of(QUERIES[name]), auction_site(Random(1))
    for start in range(0, len(records), 50):
        deliver(driver, records[start : start + 50])
    expected = in_duckdb(QUERIES[name], records)
    assert expected
    assert Counter(comparable(row) for row in dict(driver.read("v", "text")).values() if row) == expected
    assert not driver.dropped


def test_q12_is_refused_because_it_groups_by_the_time_of_processing():
    with pytest.raises(RafkaError, match="does not support now"):
        view_of("SELECT bidder, time_bucket(INTERVAL 10 SECOND, now()), count(*) FROM bids GROUP BY 1, 2")
