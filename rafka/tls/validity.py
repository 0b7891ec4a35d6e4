"""The path from a key store's certificate to its authority, and the period in which it can be verified."""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from rafka.tls.certificates import Certificate
from rafka.tls.names import name_text
from rafka.tls.stores import Stores, authorities_of, key_entry_of


class Validity(NamedTuple):
    """path: the certificate and its issuers. end: seconds since the epoch, at which `subject` expires as the first.

    outdated: issuers that had expired before the certificate began, such as old cross-certificates. A peer that
    accepts the certificate has another path, so their dates do not count.
    """

    path: list[Certificate]
    end: float
    subject: str
    outdated: list[Certificate]


def validity_of(stores: Stores, properties: Mapping[str, str]) -> Validity | None:
    """Return the period of the certificate and of its issuers in both stores; None without a key store."""
    entry = key_entry_of(stores, properties)
    if entry is None:
        return None
    path = path_of(entry.chain, authorities_of(stores, properties))
    outdated = [one for one in path[1:] if one.end < path[0].start]
    first = min((one for one in path if one not in outdated), key=lambda one: one.end)
    return Validity(path, first.end, name_text(first.subject), outdated)


def path_of(chain: Sequence[Certificate], others: Iterable[Certificate]) -> list[Certificate]:
    """Return the first certificate of a chain, and its issuers as far as the chain or the others have them."""
    known = sorted([*chain, *others], key=lambda one: one.end)
    by_name = {one.name: one for one in known}  # a renewed authority replaces its predecessor
    path = [chain[0]]
    while path[-1].issuer != path[-1].name and path[-1].issuer in by_name:
        path.append(by_name.pop(path[-1].issuer))
    return path
