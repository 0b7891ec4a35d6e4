"""Notices metadata of a secured cluster on a node that runs without security, as it may after a restore."""

from typing import Final

from rafka.core.config.security.authorization import AUTHORIZER, STANDARD_AUTHORIZER
from rafka.core.config.settings import Settings
from rafka.core.metadata.image import Image

_SCRAM_CREDENTIAL: Final = 11
_ACL: Final = 18
"""The record types of UserScramCredentialRecord and AccessControlEntryRecord."""


def stored_protections(image: Image) -> list[str]:
    """Return which of "SCRAM users" and "ACLs" the metadata has."""
    record_types = {key[0] for key in image.carried}
    names = {_SCRAM_CREDENTIAL: "SCRAM users", _ACL: "ACLs"}
    return [name for record_type, name in names.items() if record_type in record_types]


def unenforced_acls(image: Image, settings: Settings) -> str:
    """Return why a node must not start with these settings, or "". An authorizer that is given as empty is a choice."""
    if AUTHORIZER in settings.given or "ACLs" not in stored_protections(image):
        return ""
    return (
        "the cluster has ACLs, but without an authorizer every client that can connect may read and change "
        f"everything. Start the node with --secure if it ran so, or else with its listeners and {AUTHORIZER}="
        f"{STANDARD_AUTHORIZER}. To serve without ACLs, set {AUTHORIZER} to the empty text"
    )


def unused_protections(image: Image, settings: Settings) -> str:
    """Return a warning if these settings let clients bypass the stored users and ACLs, and otherwise ""."""
    protections = stored_protections(image)
    if not protections or AUTHORIZER in settings.given or (settings.uses_sasl and "ACLs" not in protections):
        return ""
    return (
        f"the cluster has {' and '.join(protections)}, but without an authorizer every client that can connect may "
        f"read and change everything: start the node with --secure, or with its listeners and {AUTHORIZER}"
    )
