"""Writes a password login as the settings that Java's, librdkafka's and kafka-python's clients need.

The result has the protocol, the credentials and the trust store. It never has a client's own key.
"""

from collections.abc import Mapping
from typing import Final

from rafka.client.security import properties as names
from rafka.client.security.settings import ClientSecurity
from rafka.core.config.properties import write_properties
from rafka.core.errors import RafkaError
from rafka.core.security.sasl.jaas import format_jaas

TRUST_STORE: Final = "ssl.truststore.location"
TRUST_TEXT: Final = "ssl.truststore.certificates"
TRUST_TYPE: Final = "ssl.truststore.type"


def java_properties(security: ClientSecurity) -> dict[str, str]:
    """Return the properties for Java's clients and Kafka's tools."""
    properties = security.properties
    options = {"username": properties[names.USERNAME], "password": properties[names.PASSWORD]}
    if security.is_set(names.IS_DELEGATED):
        options["tokenauth"] = "true"
    module = "plain.PlainLoginModule" if security.mechanism == "PLAIN" else "scram.ScramLoginModule"
    exported = _common(security) | {
        names.JAAS: format_jaas(f"org.apache.kafka.common.security.{module}", options)
    }
    if TRUST_STORE in properties or TRUST_TEXT in properties:
        exported[TRUST_TYPE] = "PEM" if _trusts_pem(properties) else "PKCS12"
    exported |= {
        name: properties[name]
        for name in (TRUST_STORE, TRUST_TEXT, "ssl.truststore.password")
        if name in properties
    }
    return exported if _checks_host(properties) else exported | {names.HOST_CHECK: ""}


def librdkafka_properties(security: ClientSecurity) -> dict[str, str]:
    """Return the properties for librdkafka, confluent-kafka and kcat. Raises RafkaError."""
    properties = security.properties
    if TRUST_TEXT in properties or not _trusts_pem(properties):
        raise RafkaError(
            "librdkafka needs the trusted certificates in a PEM file: connect with ssl.ca.location"
        )
    exported = _common(security) | {name: properties[name] for name in (names.USERNAME, names.PASSWORD)}
    if TRUST_STORE in properties:
        exported["ssl.ca.location"] = properties[TRUST_STORE]
    return exported if _checks_host(properties) else exported | {names.HOST_CHECK: "none"}


def kafka_python_keywords(security: ClientSecurity) -> dict[str, str]:
    """Return the keywords for kafka-python. Raises RafkaError."""
    keywords = {
        names.USERNAME: "sasl_plain_username",
        names.PASSWORD: "sasl_plain_password",
        "ssl.ca.location": "ssl_cafile",
    }
    return {
        keywords.get(name, name.replace(".", "_")): text
        for name, text in librdkafka_properties(security).items()
    }


def java_file(security: ClientSecurity, servers: str) -> str:
    """Return the text of a properties file. It is ASCII, because Kafka's tools read Latin-1."""
    return write_properties({"bootstrap.servers": servers} | java_properties(security))


def librdkafka_file(security: ClientSecurity, servers: str) -> str:
    """Return the text of a file for `kcat -F`, which has no escapes. Raises RafkaError."""
    pairs = {"bootstrap.servers": servers} | librdkafka_properties(security)
    for name, text in pairs.items():
        if not text.isprintable() or text != text.strip():
            raise RafkaError(
                f"librdkafka's file cannot hold this {name}: it has control characters or outer blanks"
            )
    return "".join(f"{name}={text}\n" for name, text in pairs.items())


def _common(security: ClientSecurity) -> dict[str, str]:
    return {names.PROTOCOL: security.protocol, names.MECHANISM: security.mechanism}


def _trusts_pem(properties: Mapping[str, str]) -> bool:
    """Return whether the trust store is PEM. If no type is set, a password or a .p12 or .pfx file means PKCS12."""
    if TRUST_TYPE in properties:
        return properties[TRUST_TYPE].upper() == "PEM"
    has_pkcs12_name = properties.get(TRUST_STORE, "").lower().endswith((".p12", ".pfx"))
    return "ssl.truststore.password" not in properties and not has_pkcs12_name


def _checks_host(properties: Mapping[str, str]) -> bool:
    return properties.get(names.HOST_CHECK, "https").lower() == "https"
