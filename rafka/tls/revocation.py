"""Certificate revocation lists, and the check of a peer's chain against them.

OpenSSL's own check rejects every certificate once a list is overdue, and every certificate whose authority has no
list. It also cannot look at an open connection again. So the lists are applied here, to chains that it has verified.
Source: RFC 5280, section 5.
"""

import ssl
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple, cast

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPublicKeyTypes
from cryptography.hazmat.primitives.serialization import load_der_public_key

from rafka.core.errors import RafkaError
from rafka.tls.asn1 import SEQUENCE, elements, first_element
from rafka.tls.certificates import Certificate, comparable, read_certificate
from rafka.tls.names import name_text
from rafka.tls.stores import StoreContent, pem_contents

_DER: Final = 2
"""`_ssl.ENCODING_DER`."""


class CertificateId(NamedTuple):
    """What a list knows a certificate by. issuer: `comparable`."""

    issuer: str
    serial: int


class RevocationList(NamedTuple):
    """issuer: `comparable`; authority: the same for showing. issued, due: its two dates, in epoch seconds."""

    issuer: str
    authority: str
    issued: float
    due: float
    is_verified: bool
    revoked: frozenset[CertificateId]


class RevocationLists:
    """The lists of one file. authorities: the certificates that may have signed them. Raises ConfigError.

    A list of an unknown authority cannot be verified. It applies all the same, since it can only keep peers out.
    """

    def __init__(self, store: StoreContent, authorities: Sequence[Certificate]) -> None:
        self.store = store
        self.lists = [_read_list(store, one, authorities) for one in _encoded_lists(store)]
        if not any(one.is_verified for one in self.lists):
            why = f"is from {self.lists[0].authority}, which is no authority of the trust store or the key store"
            raise store.error(why, "name another list, or add that certificate to the trust store")
        self._revoked = frozenset[CertificateId]().union(*(one.revoked for one in self.lists))
        self.newest = {one.issuer: one for one in sorted(self.lists, key=lambda one: one.issued)}
        self._authorities = {one.name for one in authorities}
        self._withdrawn = self._authorities - {
            one.name for one in authorities if id_of(one) not in self._revoked
        }

    @property
    def count(self) -> int:
        """The number of revoked certificates."""
        return len(self._revoked)

    @property
    def first_due(self) -> RevocationList:
        """Of the newest list of each authority, the one that must be replaced first."""
        return min(self.newest.values(), key=lambda one: one.due)

    def check_succeeds(self, old: "RevocationLists") -> None:
        """Raise ConfigError if these lists would undo the revocations of an authority that is still trusted."""
        newest = self.newest
        for issuer, one in old.newest.items():
            if issuer not in newest and issuer in self._authorities:
                raise self.store.error(f"no longer has a list of {one.authority}", "a restart takes it")
            if issuer in newest and newest[issuer].issued < one.issued:
                why = f"has an older list of {one.authority} than the one in use"
                raise self.store.error(why, "a restart takes it")

    def without_list(self, certificates: Iterable[Certificate]) -> list[Certificate]:
        """Return those of some authorities that have no list."""
        issuers = {one.issuer for one in self.lists}
        return [one for one in certificates if one.name not in issuers]

    def refusal_of(self, chain: Iterable[CertificateId]) -> str:
        """Return why a chain, which begins with a peer's own certificate, is refused; "" if it is not."""
        for place, one in enumerate(chain):
            if one in self._revoked:
                return f"the {'authority' if place else 'certificate'} with serial {one.serial:X} is revoked"
            if one.issuer in self._withdrawn:
                return f"the authority of the certificate with serial {one.serial:X} is revoked"
        return ""


def id_of(certificate: Certificate) -> CertificateId:
    """Return what a list knows a certificate by."""
    return CertificateId(certificate.issuer, certificate.serial)


def peer_chain_of(session: ssl.SSLObject) -> tuple[CertificateId, ...]:
    """Return the verified chain of a complete handshake; empty if the peer has no certificate. Raises RafkaError."""
    own = session.getpeercert(binary_form=True)
    if own is None:
        return ()
    inner = cast("Any", session)._sslobj  # noqa: SLF001 – these methods are public only from Python 3.13
    chain = (
        inner.get_verified_chain() or inner.get_unverified_chain() or ()
    )  # a resumed session verifies nothing
    encoded = dict.fromkeys([own, *(one.public_bytes(_DER) for one in chain)])
    try:
        return tuple(id_of(read_certificate(one)) for one in encoded)
    except ValueError:
        raise RafkaError("the certificate is malformed") from None


def _encoded_lists(store: StoreContent) -> list[bytes]:
    found = []
    with suppress(ValueError):
        found = [one.encoded for one in elements(store.data) if one.tag == SEQUENCE]
    if sum(map(len, found)) != len(store.data):
        found = pem_contents(store, (b"X509 CRL",))
    if not found:
        raise store.error("has no complete revocation list in PEM or DER" if store.data else "is empty")
    return found


def _read_list(store: StoreContent, encoded: bytes, authorities: Sequence[Certificate]) -> RevocationList:
    try:
        parsed = x509.load_der_x509_crl(encoded)
        _, name, *_ = (one for one in first_element(parsed.tbs_certlist_bytes).parts if one.tag == SEQUENCE)
        issuer, authority = comparable(name), name_text(name)
        revoked = frozenset(CertificateId(issuer, one.serial_number) for one in parsed)
        is_partial = any(map(_is_unsupported, parsed.extensions))
    except (ValueError, x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        raise store.error("has a damaged revocation list, or is something else") from None
    if is_partial:
        raise store.error("delta lists and indirect lists are not supported", "use the authority's full list")
    signers = [one for one in authorities if one.name == issuer]
    if signers and not any(_is_signed(parsed, one) for one in signers):
        raise store.error(f"has a list that names {authority} and lacks its signature")
    due = (parsed.next_update_utc or parsed.last_update_utc).timestamp()  # RFC 5280 requires nextUpdate
    return RevocationList(issuer, authority, parsed.last_update_utc.timestamp(), due, bool(signers), revoked)


def _is_unsupported(extension: "x509.Extension[x509.ExtensionType]") -> bool:
    if isinstance(extension.value, x509.IssuingDistributionPoint):
        return extension.value.indirect_crl
    return isinstance(extension.value, x509.DeltaCRLIndicator)


def _is_signed(parsed: x509.CertificateRevocationList, authority: Certificate) -> bool:
    try:
        key = cast("CertificateIssuerPublicKeyTypes", load_der_public_key(authority.public_key))
        return parsed.is_signature_valid(key)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        return False
