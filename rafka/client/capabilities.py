"""Tells from a broker's ApiVersions response what a client may send and store.

A broker is Apache Kafka, this release or the previous one. An older Rafka would ignore parts of Rafka's own
requests, so it is refused. A stored form that the previous release cannot read has a `Capability` with
`release=RELEASE`, and its writer asks `may_store`.
"""

from rafka.client.errors import Unsupported
from rafka.client.script import Steps, call
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.metadata.capabilities import Capability
from rafka.core.metadata.features import (
    is_too_old,
    is_unfinalized,
    release_of,
    supported_in,
    too_old_text,
    versions_request,
)


def is_rafka(versions: ApiVersionsResponse) -> bool:
    """Whether a broker knows Rafka's own requests, at which Apache Kafka would close the connection.

    Raises Unsupported if its release is too old.
    """
    features = supported_in(versions)
    if is_too_old(features):
        raise Unsupported(too_old_text("the broker", release_of(features)))
    return release_of(features) > 0


def ask_is_rafka(node: int | None = None) -> Steps[bool]:
    """Ask a broker whether it `is_rafka`."""
    return is_rafka((yield from call(versions_request(), ApiVersionsResponse, node=node)))


def need_rafka(subject: str, node: int | None = None) -> Steps[None]:
    """Raise Unsupported unless a broker `is_rafka`. `subject` is a plural such as "revocations"."""
    if not (yield from ask_is_rafka(node)):
        raise kafka_lacks(subject)


def kafka_lacks(subject: str) -> Unsupported:
    """Return the error for something that only Rafka has."""
    return Unsupported(f"{subject} need Rafka, and the broker runs Apache Kafka")


def is_understood(capability: Capability, versions: ApiVersionsResponse) -> bool:
    """Whether a broker knows a capability's requests. It would close the connection at an unknown one."""
    return is_rafka(versions) and capability.is_in(supported_in(versions))


def may_store(capability: Capability) -> Steps[bool]:
    """Ask whether the upgrade that has brought a capability is finalized. Apache Kafka has none to wait for."""
    versions = yield from call(versions_request(), ApiVersionsResponse)
    if not is_rafka(versions):
        return True
    return is_understood(capability, versions) and not is_unfinalized(versions, capability.release)
