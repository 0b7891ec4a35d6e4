"""Sixty everyday queries over well-known sample databases, as their users write them. PostgreSQL is the judge."""

from pathlib import Path

import pytest

from rafka.core.errors import RafkaError
from tests.sql.captured_shop import assert_same_answer, captured_database

FOLDER = Path(__file__).parent / "public_schemas"
QUERIES = dict(
    block.removeprefix("-- ").split("\n", 1)
    for block in (FOLDER / "queries.sql").read_text("utf-8").split("\n\n")
)
REFUSED = {
    "length of albums in whole minutes": "write `a // b`",
    "mailing list": "In place of initcap",
    "sales with subtotals": "use UNION ALL",
    "last orders of each customer": "does not support a LATERAL subquery",
    "users with a digest": "write json_exists",
}
"""A part of the error for each query that cannot be a view."""
QUICK = ("revenue by month", "films for children", "first page of actors")


@pytest.fixture(scope="module")
def database():
    with captured_database((FOLDER / "tables.sql").read_text("utf-8")) as captured:
        yield captured


@pytest.mark.parametrize(
    "name", [name if name in QUICK else pytest.param(name, marks=pytest.mark.long) for name in QUERIES]
)
def test_a_query_runs_unchanged_or_is_refused_with_advice(database, name):
    assert database.cursor.execute(QUERIES[name]).fetchall()
    if name in REFUSED:
        with pytest.raises(RafkaError, match=REFUSED[name]):
            database.define(QUERIES[name])
    else:
        assert_same_answer(database, QUERIES[name])
