"""The brokers of these tests. A test that takes `site` runs against Rafka and against Apache Kafka."""

from contextlib import ExitStack

import pytest
from kafka.net.transport import KafkaSSLTransport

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


@pytest.fixture(autouse=True)
def kafka_python_sockets(monkeypatch):
    """Close the sockets that kafka-python abandons in a TLS handshake. Their warnings would fail a later test."""
    handshake = KafkaSSLTransport.handshake
    with ExitStack() as sockets:

        def tracked(transport):
            sockets.callback(transport._sock.close)
            return handshake(transport)

        monkeypatch.setattr(KafkaSSLTransport, "handshake", tracked)
        yield
