"""Stores in the forms that people have them, and the settings that limit a handshake."""

import os
import ssl

import pytest
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    pkcs12,
)

from fuzz import stores
from rafka.core.errors import ConfigError
from rafka.tls.authority import as_pem, new_authority
from rafka.tls.contexts import client_context, server_context
from rafka.tls.failures import explain
from rafka.tls.stores import STORE_BYTES_MAX
from tests.tls.support import ALICE, AUTHORITY, SERVER, certificate_text, handshake, inline, key_text

PASSWORD = "pässword-1"
LOCKED = BestAvailableEncryption(PASSWORD.encode())
PEM = as_pem(SERVER)
CHAIN = certificate_text(SERVER)
KEYSTORES = {
    "plain": PEM,
    "BOM and CRLF": b"\xef\xbb\xbf" + PEM.replace(b"\n", b"\r\n"),
    "UTF-16": PEM.decode().encode("utf-16"),
    "one line": PEM.replace(b"\n", b" "),
    "root first, with comments": f"Bag Attributes é\n{certificate_text(AUTHORITY, SERVER)}{key_text(SERVER)}".encode(),
    "encrypted": (key_text(SERVER, LOCKED) + CHAIN).encode(),
    "traditional": (key_text(SERVER, LOCKED, PrivateFormat.TraditionalOpenSSL) + CHAIN).encode(),
    "PKCS#12": pkcs12.serialize_key_and_certificates(
        b"a", SERVER.key, SERVER.chain[0], AUTHORITY.chain, LOCKED
    ),
}
TRUSTSTORES = {
    "bundle": certificate_text(new_authority(), AUTHORITY).encode(),
    "the server's own": CHAIN.encode(),
    "DER": AUTHORITY.chain[0].public_bytes(Encoding.DER),
    "PKCS#12": pkcs12.serialize_key_and_certificates(None, None, None, AUTHORITY.chain, LOCKED),
}
REFUSED = {
    "is empty": b"",
    "neither PEM nor PKCS#12": b"hello",
    "keytool -importkeystore -srckeystore '.*a b.jks' -destkeystore '.*a b.p12'": b"\xfe\xed\xfe\xed\0\0\0\2",
    "incomplete PEM block": PEM[:-40],
    "has no private key": CHAIN.encode(),
    "more than one private key": PEM + as_pem(ALICE),
    "no certificate that matches": (key_text(ALICE) + CHAIN).encode(),
    "ssl.key.password does not decrypt": KEYSTORES["encrypted"],
    "ssl.keystore.password is wrong": KEYSTORES["PKCS#12"],
    "larger than 4 MiB": bytes(STORE_BYTES_MAX + 1),
}


def stored(directory, kind, content, password=PASSWORD):
    path = directory / "a b.jks"
    path.write_bytes(content)
    return {f"ssl.{kind}.location": str(path), f"ssl.{kind}.password": password, "ssl.key.password": password}


@pytest.mark.parametrize("form", KEYSTORES)
def test_key_stores(form, tmp_path):
    handshake(client_context(inline()), server_context(stored(tmp_path, "keystore", KEYSTORES[form])))


@pytest.mark.parametrize("form", TRUSTSTORES)
def test_trust_stores(form, tmp_path):
    handshake(
        client_context(stored(tmp_path, "truststore", TRUSTSTORES[form])), server_context(inline(SERVER))
    )


@pytest.mark.parametrize("why", REFUSED)
def test_an_unusable_store_is_refused_with_the_cause(why, tmp_path):
    with pytest.raises(ConfigError, match=why) as error:
        server_context(stored(tmp_path, "keystore", REFUSED[why], "mistyped"))
    assert "mistyped" not in str(error.value)


def test_damaged_stores_subjects_and_rules_are_read_or_refused():
    for seed in range(200):
        stores.attack(seed)


def test_text_with_escaped_line_breaks_on_a_system_without_memory_files(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    escaped = {name: text.replace("\n", r"\n") for name, text in inline(SERVER).items()}
    handshake(client_context(escaped), server_context(escaped))


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ({"ssl.keystore.location": "/x"}, "ssl.keystore.key is set too"),
        ({"ssl.keystore.key": "", "ssl.key.location": key_text(SERVER)}, r"ssl.key.location=\[hidden\]"),
        ({"ssl.keystore.key": "", "ssl.key.location": "."}, "not a regular file"),
        ({"ssl.keystore.key": ""}, "has no key"),
        ({"ssl.keystore.key": "", "ssl.keystore.certificate.chain": ""}, "rafka tls init"),
        ({"ssl.client.auth": "requested", "ssl.truststore.certificates": ""}, "any public authority"),
        ({"ssl.enabled.protocols": "TLSv1.2,TLSv1.1"}, "TLSv1.1 is not supported"),
        ({"ssl.cipher.suites": "TLS_RSA_WITH_NULL_SHA"}, "not a supported cipher suite"),
        ({"ssl.cipher.suites": "TLS_AES_128_GCM_SHA256", "ssl.enabled.protocols": "TLSv1.2"}, "no suite for"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_contradicting_or_unsafe_settings_are_refused(change, why):
    with pytest.raises(ConfigError, match=why):
        server_context(inline(SERVER) | change)


@pytest.mark.parametrize(
    ("client", "server", "agreed"),
    [
        ({}, {}, "TLSv1.3"),
        ({"ssl.protocol": "TLSv1.2"}, {}, "TLSv1.2"),
        ({}, {"ssl.enabled.protocols": "TLSv1.2"}, "TLSv1.2"),
        (
            {},
            {"ssl.cipher.suites": "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"},
            "ECDHE-ECDSA-AES128-GCM-SHA256",
        ),
        (
            {"ssl.cipher.suites": "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"},
            {},
            "ECDHE-ECDSA-CHACHA20-POLY1305",
        ),
    ],
)
def test_versions_and_suites(client, server, agreed):
    assert (
        agreed
        in handshake(client_context(inline() | client), server_context(inline(SERVER) | server)).cipher()
    )


def test_a_choice_among_the_suites_of_tls_1_3_is_obeyed_or_refused():
    settings = inline(SERVER) | {"ssl.cipher.suites": "TLS_AES_128_GCM_SHA256"}
    if hasattr(ssl.SSLContext, "set_ciphersuites"):
        assert (
            "TLS_AES_128_GCM_SHA256" in handshake(client_context(inline()), server_context(settings)).cipher()
        )
    else:
        with pytest.raises(ConfigError, match="list all or none"):
            server_context(settings)


def test_the_host_name_is_checked_unless_that_is_turned_off():
    server, unchecked = server_context(inline(SERVER)), {"ssl.endpoint.identification.algorithm": ""}
    with pytest.raises(ssl.SSLError, match=r"not valid for 'other\.test'"):
        handshake(client_context(inline()), server, "other.test")
    handshake(client_context(inline() | unchecked), server, "other.test")
    with pytest.raises(ssl.SSLError) as error:
        handshake(client_context(inline(trusted=new_authority()) | unchecked), server)
    assert "add its authority to ssl.truststore.location" in explain(error.value)
