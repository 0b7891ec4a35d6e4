"""The brokers of these tests. A test that takes `site` runs against Rafka and against Apache Kafka."""

import pytest

from tests.cli.conftest import settings_folder  # noqa: F401 – a fixture
from tests.client.conftest import interface  # noqa: F401 – a fixture
from tests.jvm.conftest import java  # noqa: F401 – a fixture
from tests.jvm.support import MARKS
from tests.security.support import running_site


@pytest.fixture(scope="module")
def rafka_site(tmp_path_factory):
    with running_site("rafka", tmp_path_factory.mktemp("site")) as running:
        yield running


@pytest.fixture(scope="module")
def kafka_site(request, tmp_path_factory):
    request.getfixturevalue("java")
    with running_site("kafka", tmp_path_factory.mktemp("site")) as running:
        yield running


@pytest.fixture(params=["rafka", pytest.param("kafka", marks=MARKS)])
def site(request):
    return request.getfixturevalue(f"{request.param}_site")
