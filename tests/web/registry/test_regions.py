"""The records of a mirrored topic are decoded with the schemas of the region that has written them."""

import json

import pytest

import rafka.testing
from rafka.web.clients import ClusterAccess
from rafka.web.registry.app import registry_app
from tests.cli.command import in_process
from tests.clients.support import until
from tests.web.registry.support import avro, code, ok, register
from tests.web.support import served

ORDER = b"\0\0\0\0\2" + bytes([4, 100])
"""Schema 2, with the numbers 2 and 50."""


@pytest.fixture(scope="module")
def west():
    """West has two copies of east's orders: `east.orders` with east's schemas, and `bare.orders` without them."""
    with rafka.testing.broker(topics={"orders": 1}) as east, rafka.testing.broker() as west:
        with served(registry_app(ClusterAccess(east.bootstrap))) as http:
            ok(register(http, "price", avro("Price", cents="int")))
            references = [{"name": "Price", "subject": "price", "version": 1}]
            order = avro(quantity="int", price="Price")
            assert ok(register(http, "orders-value", order, references=references))["id"] == 2
        with served(registry_app(ClusterAccess(west.bootstrap))) as http:
            ok(register(http, "price", avro("Price", dollars="int")))
            assert ok(register(http, "orders-value", avro("Refund", cents="int", customer="int")))["id"] == 2
        east.produce("orders", ORDER)
        for name, selection in (("east", ".*"), ("bare", "orders")):
            created = rafka_at(
                west,
                "mirror",
                "create",
                name,
                "--from",
                east.bootstrap,
                "--prefix",
                f"{name}.",
                "--topic",
                selection,
            )
            assert ("_schemas is not mirrored" in created.stderr) == (name == "bare")
        until(
            lambda: all(
                row["lag"] == 0 for row in json.loads(rafka_at(west, "mirror", "list", "--json").stdout)
            ),
            "all is copied",
        )
        yield west


def rafka_at(broker, *words):
    done = in_process(*words, "-b", broker.bootstrap)
    assert done.returncode == 0, done.stderr
    return done


def consume(west, topic):
    return rafka_at(
        west, "consume", topic, "--from-beginning", "--to-end", "--registry", west.schema_registry()
    )


def test_a_copy_is_decoded_with_its_regions_schema_and_references(west):
    assert json.loads(consume(west, "east.orders").stdout) == {"quantity": 2, "price": {"cents": 50}}
    query = 'select quantity, price.cents from "east.orders"'
    assert rafka_at(west, "sql", query, "--registry", west.schema_registry()).stdout.split()[-2:] == [
        "2",
        "50",
    ]


def test_a_copy_without_its_schemas_is_refused_with_the_reason(west):
    done = consume(west, "bare.orders")
    assert "customer" not in done.stdout
    assert "Mirror that cluster's _schemas too" in done.stderr


def test_a_reader_that_sends_no_subject_can_name_the_region_in_its_url(west):
    with served(registry_app(ClusterAccess(west.bootstrap))) as http:
        assert "quantity" in ok(http.get("/contexts/.mirrored.east./schemas/ids/2"))["schema"]
        assert "customer" in ok(http.get("/schemas/ids/2?subject=orders-value"))["schema"]
        assert code(http.get("/contexts/.mirrored.north./schemas/ids/2")) == 40403
        assert code(http.get("/schemas/ids/9?subject=east.orders-value")) == 40403
