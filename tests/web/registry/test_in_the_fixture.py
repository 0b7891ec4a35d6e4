"""The schema registry that a test's broker starts."""

import socket
from urllib.parse import urlsplit

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError

import rafka.testing


def test_it_is_spared_by_faults_emptied_by_a_reset_and_ended_with_the_broker():
    with rafka.testing.broker() as b:
        url, fault = b.schema_registry(), b.close(optional=True)
        with SchemaRegistryClient({"url": url}) as registry:
            assert registry.register_schema("first-value", Schema('"string"', "AVRO")) == 1
            assert (b.schema_registry(), fault.fired) == (url, 0)
            b.reset()
            assert registry.register_schema("second-value", Schema('"long"', "AVRO")) == 1
            assert registry.get_subjects() == ["second-value"]
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", urlsplit(url).port), 60)


def test_on_a_secure_cluster_it_asks_for_a_login():
    with rafka.testing.cluster(secure=True) as c:
        url, login = c.schema_registry(), "admin:" + c.client_settings()["sasl.password"]
        with SchemaRegistryClient({"url": url, "basic.auth.user.info": login}) as registry:
            assert registry.get_subjects() == []
        with SchemaRegistryClient({"url": url}) as stranger, pytest.raises(SchemaRegistryError, match="401"):
            stranger.get_subjects()
