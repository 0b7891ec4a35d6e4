import pytest

import rafka.testing
from tests.chromium import chromium
from tests.web.console.support import console_of


@pytest.fixture(scope="module")
def broker():
    with rafka.testing.broker() as broker:
        yield broker


@pytest.fixture(scope="module")
def console(broker):
    with console_of(broker) as page:
        yield page


@pytest.fixture(scope="module")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture(autouse=True)
def patient_searches(monkeypatch):
    """On a slow machine a search would end its page early."""
    monkeypatch.setattr("rafka.web.console.records.query.SEARCH_S", 600)


@pytest.fixture
def topic(broker, request):
    """A new topic with two partitions."""
    name = "t" + request.node.name.encode().hex()[-240:] if "[" in request.node.name else request.node.name
    broker.create_topic(name, 2)
    return name
