"""One broker for the tests of a module, and an admin client for each test."""

import pytest

import rafka.testing
from rafka.client import Admin
from tests.streams.runtime.applications import QUICK


@pytest.fixture(scope="module")
def broker():
    with rafka.testing.broker(settings=QUICK) as running:
        yield running


@pytest.fixture
def unnamed_steps(monkeypatch):
    """Let a topology have several unnamed steps of one kind, for tests of many graphs whose state is never kept."""
    monkeypatch.setattr("rafka.streams.dsl.topology.check_store_names", lambda _plan: None)


@pytest.fixture
def admin(broker):
    with Admin(broker.bootstrap) as client:
        yield client
