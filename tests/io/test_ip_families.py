"""A broker serves both IP families."""

import socket

import pytest

from tests.cli.process import running
from tests.process.network_namespaces import own_network


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6")
def test_a_listener_without_a_host_serves_both_families(tmp_path):
    from confluent_kafka import Producer

    with own_network(), running(tmp_path / "data", "--anonymous", listen=":0") as broker:
        port = broker.bootstrap.rpartition(":")[2]
        for host in ("127.0.0.1", "[::1]"):
            producer, errors = Producer({"bootstrap.servers": f"{host}:{port}"}), []
            assert producer.list_topics(timeout=20).brokers[1].host == host.strip("[]")
            producer.produce("t", b"v", on_delivery=lambda error, _, errors=errors: errors.append(error))
            assert (producer.flush(20), errors) == (0, [None])
        assert broker.stop() == 0
