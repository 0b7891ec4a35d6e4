"""A broker for each test of connectors: the manual's examples and the templates use the same names."""

import pytest

import rafka.testing


@pytest.fixture
def broker():
    with rafka.testing.broker(settings={"group.initial.rebalance.delay.ms": 0}) as running:
        yield running
