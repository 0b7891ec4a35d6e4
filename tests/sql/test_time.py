"""Views that depend on time: filters on `now()`, and windows that close at a watermark."""

import json
from collections import Counter
from datetime import datetime, timedelta
from random import Random

import pytest

from tests.sql.generated_queries import comparable, deliver, once, planned, records_of
from tests.sql.planned_views import stored_entries

MIDNIGHT = datetime.fromisoformat("2026-01-01")
SINCE_1970 = MIDNIGHT - datetime.fromisoformat("1970-01-01")
MINUTES = """SELECT time_bucket(INTERVAL 1 MINUTE, t) AS start, k, {} AS n FROM a GROUP BY start, k
    HAVING start + INTERVAL 70 SECOND <= watermark(t)"""


def long(*queries):
    return [pytest.param(query, marks=pytest.mark.long) for query in queries]


@pytest.mark.parametrize(
    "query",
    [
        "SELECT k, count(*), max(n) FROM latest(a) WHERE t > now() - INTERVAL 1 MINUTE GROUP BY k",
        "SELECT k, t FROM latest(a) WHERE now() BETWEEN t AND t + INTERVAL 90 SECOND",
        "SELECT k, t FROM latest(a) WHERE t IS NULL OR t > now()",
        *long(
            "SELECT k, t FROM a WHERE t + INTERVAL 1 MINUTE < now() AND n > 0",
            "SELECT k, t FROM a WHERE date_trunc('minute', t) = date_trunc('minute', now())",
            "SELECT k, t FROM latest(a) WHERE epoch_ms(t) BETWEEN epoch_ms(now()) - 60000 AND 1767225760000",
            "SELECT s FROM latest(a) GROUP BY s HAVING max(t) <= now() - INTERVAL 30 SECOND",
            "SELECT x.k, y.n FROM a x, latest(b) y WHERE x.k = y.k AND y.t >= now()::TIMESTAMP",
            "SELECT k, s FROM a x WHERE NOT EXISTS (FROM latest(b) WHERE k = x.k AND t >= now())",
            "SELECT k, t FROM latest(a) WHERE k > 0 AND (n > 1 OR now() BETWEEN t AND t + INTERVAL 90 SECOND)",
            "SELECT k, t FROM a WHERE epoch_ms(t) < epoch_ms(now()) OR s = 'a'",
            "SELECT k FROM latest(a) WHERE t::DATE >= now()::DATE",
        ),
    ],
)
def test_a_filter_on_the_clock_equals_duckdb_at_each_time(query):
    driver, rows, records = planned(query), {}, list(records_of(Random(2), 60))
    # The rows' times end in one microsecond, so these steps stop just before and just after some of them.
    now, results = MIDNIGHT, set()
    driver.advance_wall_clock(SINCE_1970)
    for step, milliseconds in enumerate((70_000, 1, 59_999, 45_000, 86_400_000)):
        driver.restart()
        deliver(driver, records[step * 12 : step * 12 + 12])
        driver.advance_wall_clock(span := timedelta(milliseconds=milliseconds))
        now += span
        rows |= driver.read("v", "text")
        expected = once(query.replace("now()", f"TIMESTAMP '{now}'"), records[: step * 12 + 12])
        assert Counter(comparable(row) for row in rows.values() if row) == expected, now
        results.add(frozenset(expected))
    assert len(results) > 1
    assert not driver.dropped


def send(driver, second, k=1):
    driver.send("a", json.dumps({"k": k, "t": str(MIDNIGHT + timedelta(seconds=second))}).encode(), key=b"x")


def test_expired_rows_leave_no_state():
    driver = planned("SELECT k, max(t) FROM a WHERE t >= current_date GROUP BY k")
    driver.advance_wall_clock(SINCE_1970)
    send(driver, -1)
    assert stored_entries(driver) == 0
    send(driver, 0)
    assert stored_entries(driver) > 0
    driver.advance_wall_clock("1d")
    assert [row is None for _, row in driver.read("v")] == [False, True]
    assert stored_entries(driver) == 0


@pytest.mark.parametrize("aggregate", ["count(*)", *long("count(DISTINCT t)")])
def test_a_window_is_written_once_when_the_watermark_reaches_its_end(aggregate):
    driver = planned(MINUTES.format(aggregate))

    def written():
        driver.advance_wall_clock("0s")
        driver.restart()
        return sorted((row["start"][14:16], row["k"], row["n"]) for _, row in driver.read("v"))

    for second, k in ((5, 1), (20, 2), (69.999, 1), (59, 1)):
        send(driver, second, k)
    assert written() == []
    send(driver, 70, 3)
    assert written() == [("00", 1, 2), ("00", 2, 1)]
    send(driver, 30, 2)
    assert written() == []
    assert [letter["error"] for _, letter in driver.read("v-failed")] == [
        "the row is late: its window has closed"
    ]
    driver.advance_wall_clock("3m")  # a quiet input lets event time follow the clock
    assert written() == [("01", 1, 1), ("01", 3, 1)]
    driver.restart()
    assert stored_entries(driver) == 0


def test_final_hopping_windows_equal_duckdb():
    query = """SELECT start, s, sum(d), max(n) FROM a, generate_series(time_bucket(INTERVAL 1 MINUTE, t)
        - INTERVAL 1 MINUTE, t, INTERVAL 1 MINUTE) hops(start) GROUP BY start, s HAVING count(*) > 1"""
    driver = planned(f"{query} AND watermark(t) >= start + INTERVAL 2 MINUTE")
    records = sorted(
        (record for record in records_of(Random(3), 60) if record[2]), key=lambda record: record[2]["t"] or ""
    )
    for record in records:
        deliver(driver, [record])
    driver.advance_wall_clock("1h")
    assert Counter(comparable(row) for _, row in driver.read("v", "text")) == once(query, records)
    assert not driver.dropped
