"""What a client beside a listener must trust to accept it.

A listener's trust store names the authorities of its clients, which need not have issued its own certificate.
"""

from collections.abc import Iterable
from typing import NamedTuple

from rafka.core.errors import ConfigError
from rafka.tls.certificates import Certificate
from rafka.tls.stores import KEYSTORE, Stores, authorities_of, key_entry_of, read_stores
from rafka.tls.trials import CertificateTrial
from rafka.tls.validity import path_of


class ServerTrust(NamedTuple):
    """own: the listener's certificate. issuers: those that are known. trusted: the content of the trust store.

    is_covered: whether the trust store, or without one the system's authorities, accept the certificate.
    """

    own: Certificate
    issuers: list[Certificate]
    trusted: list[Certificate]
    is_covered: bool
    trial: CertificateTrial


def server_trust_of(
    properties: dict[str, str], others: Iterable[Certificate] = (), stores: Stores | None = None
) -> ServerTrust:
    """Examine a listener's stores, by default as they are on disk. Raises ConfigError.

    others: further certificates that may be its issuers.
    """
    stores = read_stores(properties) if stores is None else stores
    entry = key_entry_of(stores, properties)
    if entry is None:
        raise ConfigError(KEYSTORE, "", "a TLS listener needs a key and a certificate")
    trusted = authorities_of(stores, properties)
    own, *issuers = path_of(entry.chain, [*trusted, *others])
    trial = CertificateTrial(properties, stores, own)
    current = [one for one in issuers if one.end >= own.start]
    return ServerTrust(own, current, trusted, trial.by_trust_store() is None, trial)
