"""One object store for all tests: a new one takes no data for its first 15 s."""

import pytest

from tests.connect.bridges.servers import seaweedfs


@pytest.fixture(scope="session")
def s3():
    with seaweedfs() as gateway:
        yield gateway
