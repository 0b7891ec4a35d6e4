import pytest

import rafka.testing
from tests.web.console.support import console_of


@pytest.fixture(scope="module")
def broker():
    with rafka.testing.broker() as broker:
        yield broker


@pytest.fixture(scope="module")
def console(broker):
    with console_of(broker) as page:
        yield page


@pytest.fixture
def topic(broker, request):
    """A new topic with two partitions."""
    name = "t" + request.node.name.encode().hex()[-240:] if "[" in request.node.name else request.node.name
    broker.create_topic(name, 2)
    return name
