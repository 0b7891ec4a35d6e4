"""One broker for the tests of connectors."""

import pytest

import rafka.testing


@pytest.fixture(scope="session")
def broker():
    with rafka.testing.broker(settings={"group.initial.rebalance.delay.ms": 0}) as running:
        yield running
