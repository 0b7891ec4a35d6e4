"""The period in which a key store's certificate can be verified."""

import contextlib
import warnings
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from cryptography import x509

from rafka.tls.stores import Stores, key_pair_of, trusted_of


class Validity(NamedTuple):
    """start, end: seconds since the epoch; subject: of the certificate that expires first."""

    start: float
    end: float
    subject: str


def validity_of(stores: Stores, properties: Mapping[str, str]) -> Validity | None:
    """Return the period of the certificate and of its issuers in both stores; None without a key store."""
    pair = key_pair_of(stores, properties)
    if pair is None:
        return None
    assert stores.chain is not None
    trusted = [] if stores.trust is None else trusted_of(stores.trust, properties)
    try:
        with warnings.catch_warnings(action="ignore"):  # about old roots
            known = sorted([*pair.chain, *_readable(trusted)], key=lambda one: one.not_valid_after_utc)
            by_subject = {one.subject: one for one in known}  # a renewed authority replaces its predecessor
            path = [pair.chain[0]]
            while path[-1].issuer != path[-1].subject and path[-1].issuer in by_subject:
                path.append(by_subject.pop(path[-1].issuer))
    except (ValueError, TypeError, KeyError):
        raise stores.chain.error("has a certificate with a malformed name") from None
    first = min(path, key=lambda one: one.not_valid_after_utc)
    start, end = path[0].not_valid_before_utc, first.not_valid_after_utc
    return Validity(start.timestamp(), end.timestamp(), first.subject.rfc4514_string())


def _readable(encoded: list[bytes]) -> Iterator[x509.Certificate]:
    for one in encoded:
        with contextlib.suppress(ValueError, TypeError, KeyError, x509.InvalidVersion):
            certificate = x509.load_der_x509_certificate(one)
            if certificate.subject:
                yield certificate
