"""The SQL that people bring from their databases, which the planner builds from its ordinary steps."""

import json
from random import Random

import pytest

from rafka.sql.views.migrations import merge_store
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.testing import broker as started_broker
from tests.sql.generated_queries import SOURCES, TABLES, deliver, generated, judge, planned
from tests.sql.planned_views import deliver_batch
from tests.sql.running_views import order, warnings_of

NAMES = "(VALUES (1, 'one'), (2, 'two'), (2, 'twice'), (9, NULL))"
ONE_OF_EACH_FORM = [
    "SELECT k, s FROM latest(a) UNION SELECT n, s FROM b",
    "SELECT k, s FROM latest(a) EXCEPT SELECT k, s FROM latest(b)",
    "SELECT k FROM a INTERSECT ALL SELECT f FROM latest(b)",
    "SELECT DISTINCT ON (k) k, s FROM latest(a) ORDER BY k, t DESC, s",
    f"SELECT a.k, name FROM latest(a) a LEFT JOIN {NAMES} v(k, name) ON a.k = v.k",
    f"SELECT name, count(n) FROM {NAMES} v(k, name) LEFT JOIN latest(a) USING (k) GROUP BY name",
    "SELECT k = ANY (ARRAY[1, NULL]), s <> ALL (tags), 'x' = ANY (tags) FROM a",
    "SELECT s, sum(k), sum(k) / sum(sum(k)) OVER (), rank() OVER (ORDER BY count(*)) FROM latest(a) GROUP BY s",
    "SELECT k, count(*) FROM a GROUP BY k ORDER BY 2 DESC",
]
VARIANTS = [
    "SELECT k FROM a EXCEPT ALL SELECT k FROM b EXCEPT ALL SELECT n FROM latest(a)",
    "SELECT k FROM a UNION SELECT n FROM b UNION SELECT NULL ORDER BY 1 DESC LIMIT 3",
    "SELECT tags, f FROM latest(a) INTERSECT SELECT tags, -f FROM b",
    "FROM a WHERE k IN (SELECT k FROM latest(b) EXCEPT SELECT n FROM latest(a))",
    "SELECT 'total' AS s, sum(k) FROM a UNION ALL SELECT 'none', 0",
    "SELECT (SELECT count(*) FROM a) AS one, (SELECT max(k) FROM latest(b)) AS other",
    "SELECT DISTINCT ON (k) k FROM a",
    "SELECT DISTINCT ON (k % 2, s) n FROM latest(a) ORDER BY n DESC",
    "SELECT DISTINCT ON (1) k AS j, n FROM latest(a) ORDER BY n DESC, j LIMIT 2",
    "SELECT DISTINCT ON (k) * FROM a ORDER BY k, _partition, _offset DESC",
    "SELECT DISTINCT ON (k) k, s, count(*) FROM latest(a) GROUP BY k, s ORDER BY k, count(*) DESC, s",
    "FROM a WHERE n IN (SELECT DISTINCT ON (b.s) b.n FROM latest(b) b WHERE b.k = a.k ORDER BY b.s, b.n)",
    f"FROM latest(a) JOIN {NAMES} v(k, name) USING (k)",
    f"FROM a ANTI JOIN {NAMES} v(k, s) ON a.k = v.k",
    f"FROM a FULL JOIN {NAMES} v(k, s) ON a.k = v.k",
    f"WITH v(k, name) AS {NAMES} SELECT name, b.s FROM a, v, latest(b) b WHERE a.n = v.k AND b.k = v.k",
    f"WITH v(k, name) AS {NAMES} FROM latest(a) WHERE k NOT IN (SELECT k FROM v WHERE name > 'p')",
    "SELECT k, band FROM a JOIN (VALUES (0, 2, 'low'), (3, 9, 'high')) v(low, high, band) ON k BETWEEN low AND high",
    "WITH limits AS (SELECT 2 AS least) SELECT k, least FROM a, limits WHERE k > least",
    "SELECT k IN (VALUES (1), (NULL)), (k, s) IN (VALUES (1, 'a'), (2, 'b')) FROM latest(a)",
    "SELECT k, count(*) > ALL ([1, 2]) FROM a GROUP BY k HAVING max(n) = ANY ([7, k])",
    "SELECT k = ANY ([]::INT[]), k > ANY ([n, 2]), t < ALL (['2026-01-01 00:02:00'::TIMESTAMP]) FROM a",
    "SELECT a.s, b.n FROM a JOIN latest(b) b ON a.k = b.k AND 'x' = ANY (b.tags)",
    "SELECT k, s, sum(n) AS total FROM latest(a) GROUP BY k, s QUALIFY rank() OVER (PARTITION BY k ORDER BY total) = 1",
    "SELECT k FROM a GROUP BY k HAVING count(*) > 2 QUALIFY rank() OVER (ORDER BY max(n) DESC) < 3",
    "SELECT a.k, sum(count(*)) OVER (ORDER BY a.k) FROM a JOIN latest(b) b ON a.s = b.s GROUP BY a.k",
    "SELECT count(*), max(count(*)) OVER () FROM latest(a)",
    "FROM (SELECT k, s FROM a ORDER BY n) x WHERE EXISTS (SELECT n, s FROM b WHERE b.k = x.k ORDER BY 2)",
]


@pytest.mark.parametrize(
    "query", [*ONE_OF_EACH_FORM, *(pytest.param(query, marks=pytest.mark.long) for query in VARIANTS)]
)
def test_a_view_equals_its_query(query):
    judge(query, Random(1))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(40))
def test_a_generated_set_operation(seed):
    random = Random(seed)
    columns = ", ".join(random.sample(["k", "s", "n % 2", "f", "d", "tags"], random.randint(1, 2)))

    def side():
        return f"SELECT {columns} FROM {random.choice([*TABLES, f'({generated(random, 0)})'])}"

    def operator():
        return f"{random.choice(['UNION', 'EXCEPT', 'INTERSECT'])} {random.choice(['', 'ALL'])}"

    judge(f"{side()} {operator()} {side()} {random.choice(['', f'{operator()} {side()}'])}", random)


def defined(query):
    return definition_of("v", query, {"a": SOURCES["a"]}, 2, {}, is_view=True)


def kept_parts(query):
    view = defined(query)
    return [state.construct for state in ViewPlanner(view.query, view.sources, None).kept_state(view)]


@pytest.mark.parametrize(
    "query",
    [
        "FROM a WHERE k = ANY (ARRAY[1, 2])",
        "FROM a WHERE k NOT IN (VALUES (1), (2))",
        f"FROM a LEFT JOIN {NAMES} v(k, name) USING (k)",
        "FROM a ORDER BY k",
    ],
)
def test_constants_and_an_order_need_no_state(query):
    assert kept_parts(query) == ["result"]


def current_values(driver, rows):
    """Let time pass, add the view's new records to `rows`, and return the sorted values of its column `k`."""
    driver.advance_wall_clock("1s")
    rows |= driver.read("v", "text")
    return sorted(json.loads(row)["k"] for row in rows.values() if row)


@pytest.mark.parametrize(
    ("branch", "expected"), [("VALUES (8), (9)", [5, 8, 9]), ("SELECT count(*) FROM a", [1, 5])]
)
def test_a_row_without_input_appears_once_beside_a_table_with_several_partitions(branch, expected):
    with planned(f"SELECT k FROM a UNION ALL {branch}") as driver:
        deliver(driver, [("a", "key", {"k": 5})])
        assert current_values(driver, {}) == expected


def test_a_total_that_an_earlier_release_has_computed_in_another_partition_is_retracted():
    with planned("SELECT k FROM a UNION ALL SELECT count(*) FROM a") as driver:
        rows = {}
        assert current_values(driver, rows) == [0]
        (stores,) = driver._stores.values()
        for name, store in stores.items():  # a second task has done the same
            merge_store(name, 1, list(store.entries.items()), store)
        rows |= {key.replace("0-", "1-", 1): row for key, row in rows.items()}
        deliver(driver, [("a", "key", {"k": 5})])
        assert current_values(driver, rows) == [0, 1, 5]
        driver.restart()
        assert current_values(driver, rows) == [1, 5]


def test_a_view_with_constant_rows_reads_each_record_once_when_its_task_is_hurried():
    records = [(None, b'{"k": %d}' % number, (), 0, number) for number in (1, 2, 3)]
    with planned("SELECT k FROM a UNION ALL SELECT 0") as driver:
        task = driver._tasks[driver._readers["a"], 0]
        task.pause()
        while records:
            del records[: task.process("a", records)]
        task.end_batch()
        deliver_batch(driver, driver._take(task))
        assert current_values(driver, {}) == [0, 1, 2, 3]


def test_distinct_on_gives_the_view_its_key():
    assert defined("SELECT DISTINCT ON (k) k, s FROM a ORDER BY k, t DESC").primary_key == ["k"]


@pytest.mark.parametrize(
    ("query", "is_ignored"),
    [
        ("FROM a ORDER BY k", True),
        ("FROM (FROM a ORDER BY k) ORDER BY n LIMIT 1", True),
        ("FROM a ORDER BY k LIMIT 1", False),
        ("SELECT DISTINCT ON (k) n FROM a ORDER BY k, n", False),
        ("SELECT list(k ORDER BY n) FROM a", False),
    ],
)
def test_the_planner_tells_an_order_without_effect(query, is_ignored):
    assert ViewPlanner(query, {"a": SOURCES["a"]}, None).ignores_order is is_ignored


def test_create_and_explain_say_that_an_order_is_ignored():
    with started_broker() as broker:
        order(broker, 1)
        for verb in ("EXPLAIN", "CREATE MATERIALIZED VIEW sorted AS"):
            assert "ORDER BY without LIMIT is ignored" in warnings_of(
                broker, f"{verb} FROM orders ORDER BY who"
            )
        assert "ORDER BY" not in warnings_of(broker, "EXPLAIN FROM orders ORDER BY who LIMIT 1")
