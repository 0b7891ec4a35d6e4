"""One broker for the tests that leave its clock alone. Each test has an application, and so topics, of its own."""

from collections.abc import Iterator
from itertools import count

import pytest

import rafka.testing
from rafka.jobs import Jobs
from rafka.testing import Broker

_NUMBERS = count()


@pytest.fixture(scope="module")
def shared() -> Iterator[Broker]:
    with rafka.testing.broker() as broker:
        yield broker


@pytest.fixture
def jobs(shared: Broker) -> Iterator[Jobs]:
    with Jobs(f"app{next(_NUMBERS)}", shared.bootstrap) as application:
        yield application
