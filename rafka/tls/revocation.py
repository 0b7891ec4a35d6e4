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
from rafka.tls.certificates import Certificate, comparable, issuer_key_id_of, key_id_of, read_certificate
from rafka.tls.names import name_text
from rafka.tls.stores import StoreContent, pem_contents

_DER: Final = 2
"""`_ssl.ENCODING_DER`."""
_OID_TAG: Final = b"\x06"
"""Every list in DER has this byte, and no text has it."""


class CertificateId(NamedTuple):
    """What a list knows a certificate by. issuer: `comparable`."""

    issuer: str
    serial: int


class PeerChain(NamedTuple):
    """A peer's certificates, its own first. end: when the first of them expires, in epoch seconds."""

    ids: tuple[CertificateId, ...]
    issuer_key_ids: tuple[bytes, ...]
    end: float

    def relies_on(self, authority: Certificate) -> bool:
        """Whether a certificate is in the chain, or has issued one in it. Key ids tell apart issuers of one name."""
        return any(
            one == id_of(authority)
            or (one.issuer == authority.name and (not key_id or key_id_of(authority) in (key_id, b"")))
            for one, key_id in zip(self.ids, self.issuer_key_ids, strict=True)
        )


class RevocationList(NamedTuple):
    """issuer: `comparable`; authority: the same for showing. issued, due: its two dates, in epoch seconds.

    scope: its issuing distribution point, which tells apart the lists into which an authority splits its revocations.
    number: its CRL number, or 0.
    """

    issuer: str
    scope: bytes
    authority: str
    issued: float
    number: int
    due: float
    is_verified: bool
    revoked: frozenset[CertificateId]

    @property
    def version(self) -> tuple[float, int]:
        """Larger for a newer list of the same issuer and scope."""
        return self.issued, self.number


class RevocationLists:
    """The lists of one file. authorities: the certificates that may have signed them. Raises ConfigError.

    A list of an unknown authority cannot be verified. It applies all the same, since it can only keep peers out.
    old: the lists in use. Those that the file lacks are `kept`, so that a failed download undoes no revocation.
    """

    def __init__(
        self, store: StoreContent, authorities: Sequence[Certificate], old: "RevocationLists | None" = None
    ) -> None:
        self.store, self.authorities = store, authorities
        self.lists = [_read_list(store, one, authorities) for one in encoded_lists(store)]
        if not any(one.is_verified for one in self.lists):
            why = f"is from {self.lists[0].authority}, which is no authority of the trust store or the key store"
            raise store.error(why, "name another list, or add that certificate to the trust store")
        self._names = {one.name for one in authorities}
        self._retired: set[str] = set() if old is None else (old._retired | old._names) - self._names  # noqa: SLF001
        self.kept = [] if old is None else self._missing_from(old)
        applied = sorted([*self.lists, *self.kept], key=lambda one: one.version)
        self._revoked = frozenset[CertificateId]().union(*(one.revoked for one in applied))
        self._applied = applied
        self._newest = {(one.issuer, one.scope): one for one in applied}
        self._withdrawn = self._names - {one.name for one in authorities if id_of(one) not in self._revoked}

    @property
    def count(self) -> int:
        """The number of revoked certificates."""
        return len(self._revoked)

    @property
    def first_due(self) -> RevocationList:
        """Of the newest list of each authority and scope, the one that must be replaced first."""
        return min(self._newest.values(), key=lambda one: one.due)

    def _missing_from(self, old: "RevocationLists") -> list[RevocationList]:
        """Return the old lists that must stay. Raises ConfigError for an older list, or none of a trusted authority."""
        versions = {
            (one.issuer, one.scope): one.version for one in sorted(self.lists, key=lambda one: one.version)
        }
        issuers = {one.issuer for one in self.lists}
        missing = []
        for one in old._applied:  # noqa: SLF001 – of the same class
            if one.issuer not in issuers and one.issuer in self._names:
                raise self.store.error(f"no longer has a list of {one.authority}", "a restart takes it")
            if versions.get((one.issuer, one.scope), one.version) < one.version:
                why = f"has an older list of {one.authority} than the one in use"
                raise self.store.error(why, "a restart takes it")
            if one.revoked and (one.issuer, one.scope) not in versions and one.issuer not in self._retired:
                missing.append(one)
        return missing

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


def peer_chain_of(session: ssl.SSLObject) -> PeerChain | None:
    """Return the verified chain of a complete handshake; None if the peer has no certificate. Raises RafkaError."""
    own = session.getpeercert(binary_form=True)
    if own is None:
        return None
    inner = cast("Any", session)._sslobj  # noqa: SLF001 – these methods are public only from Python 3.13
    verified = inner.get_verified_chain()  # a resumed session verifies nothing
    chain = verified or inner.get_unverified_chain() or ()
    encoded = dict.fromkeys([own, *(one.public_bytes(_DER) for one in chain)])
    try:
        found = [read_certificate(one) for one in encoded]
    except ValueError:
        raise RafkaError("the certificate is malformed") from None
    # An unverified chain may have an expired issuer that nobody needs.
    end = min(one.end for one in (found if verified else found[:1]))
    return PeerChain(tuple(map(id_of, found)), tuple(map(issuer_key_id_of, found)), end)


def encoded_lists(store: StoreContent) -> list[bytes]:
    """Return the DER data of each list in a file. Raises ConfigError."""
    found = []
    with suppress(ValueError):
        found = [one.encoded for one in elements(store.data) if one.tag == SEQUENCE]
    if sum(map(len, found)) != len(store.data):
        found = pem_contents(store, (b"X509 CRL",))
        if found and _OID_TAG in store.data:
            raise store.error(
                "mixes PEM and DER", "convert each list in DER: openssl crl -inform DER -in FILE"
            )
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
        values = [one.value for one in parsed.extensions]
        scope = b"".join(
            one.public_bytes() for one in values if isinstance(one, x509.IssuingDistributionPoint)
        )
        number = next((one.crl_number for one in values if isinstance(one, x509.CRLNumber)), 0)
    except (ValueError, x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        raise store.error("has a damaged revocation list, or is something else") from None
    if is_partial:
        raise store.error("delta lists and indirect lists are not supported", "use the authority's full list")
    signers = [one for one in authorities if one.name == issuer]
    if signers and not any(_is_signed(parsed, one) for one in signers):
        hint = "if a former key of that authority signed it, remove the list"
        raise store.error(f"has a list that names {authority} and lacks its signature", hint)
    due = (parsed.next_update_utc or parsed.last_update_utc).timestamp()  # RFC 5280 requires nextUpdate
    issued = parsed.last_update_utc.timestamp()
    return RevocationList(issuer, scope, authority, issued, number, due, bool(signers), revoked)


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
