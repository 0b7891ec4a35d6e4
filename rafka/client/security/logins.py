"""The scripts that change users' logins safely: an old password's sessions end, and a super user remains.

Kafka's request for a new password leaves the sessions and tokens of the old one alone, so a revocation follows it.
"""

import hmac
import shlex
from collections.abc import Collection
from typing import Final

from rafka.client.admin_requests import describe_cluster_request, describe_user_scram_credentials_request
from rafka.client.capabilities import ask_is_rafka
from rafka.client.configs import config_values
from rafka.client.errors import ClientError, NotAuthorized, check
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.script import Steps, call
from rafka.client.security import users
from rafka.client.security.revocations import revoke_user
from rafka.core.api.alter_user_scram_credentials_response import AlterUserScramCredentialsResponse
from rafka.core.api.describe_cluster_response import DescribeClusterResponse
from rafka.core.api.describe_user_scram_credentials_request import (
    DescribeUserScramCredentialsRequest,
    UserName,
)
from rafka.core.api.describe_user_scram_credentials_response import DescribeUserScramCredentialsResponse
from rafka.core.client_identity import ANONYMOUS
from rafka.core.config.resource_types import BROKER
from rafka.core.config.security.authorization import (
    AUTHORIZER,
    NODE_USER,
    SUPER_USERS,
    authorization_settings,
)
from rafka.core.errors import ErrorCode
from rafka.core.machine import Entropy
from rafka.core.message import Message
from rafka.core.security.acl.model import AclOperation
from rafka.core.security.sasl.scram import SCRAM_MECHANISMS

_UNREVOKED: Final = b"unrevoked"
"""The start of a credential's salt while the sessions of the previous password have yet to end."""


def alter_credential(request: Message) -> Steps[None]:
    """Send a request of `users.py`. A retry may find a credential deleted, which is no error."""
    for result in (yield from call(request, AlterUserScramCredentialsResponse)).results:
        if result.error_code != ErrorCode.RESOURCE_NOT_FOUND:
            check(result.error_code, f"user {result.user}", result.error_message)


def stored_users() -> Steps[dict[str, dict[str, int]]]:
    """Return each user's mechanisms with their iterations."""
    request = describe_user_scram_credentials_request(None)
    response = yield from call(request, DescribeUserScramCredentialsResponse)
    check(response.error_code, "users", response.error_message)
    return users.iterations_by_user(response)


def why_sessions_would_stay() -> Steps[str | None]:
    """Return why this client cannot end the sessions of an old password, or None."""
    if not (yield from ask_is_rafka()):
        return "Apache Kafka cannot end the sessions and tokens of the old password"
    response = yield from call(describe_cluster_request(with_rights=True), DescribeClusterResponse)
    check(response.error_code, "the cluster", response.error_message)
    if response.cluster_authorized_operations & 1 << AclOperation.ALTER_CONFIGS:
        return None
    return "ending the sessions and tokens of the old password needs AlterConfigs on the cluster"


def replace_password(user: str, mechanism: str, password: str, entropy: Entropy, salt: bytes) -> Steps[None]:
    """Set a declared password, and end the user's sessions unless it has had this password all along.

    The script can be repeated after an interruption, and then ends the sessions that are left.
    """
    if not (yield from _has_password(user, mechanism, password)):
        if why := (yield from why_sessions_would_stay()):
            raise ClientError(f"{why}: --keep-sessions changes only the password")
        interim_salt = _UNREVOKED + entropy.bytes(24)
        yield from alter_credential(users.upsertion(user, mechanism, password, entropy, salt=interim_salt))
        yield from revoke_user(f"User:{user}", forget=False)
    yield from alter_credential(users.upsertion(user, mechanism, password, entropy, salt=salt))


def _has_password(user: str, mechanism: str, password: str) -> Steps[bool]:
    """Whether a user is known to have a password. Brokers show only some users' keys, and only with ClusterAction."""
    if not (yield from ask_is_rafka()):
        return False
    request = DescribeUserScramCredentialsRequest(users=[UserName(name=user)], with_keys=True)
    response = yield from call(request, DescribeUserScramCredentialsResponse)
    stored = users.credentials_by_user(response).get(user, {}).get(mechanism)
    if stored is None or not stored.stored_key or bytes(stored.salt).startswith(_UNREVOKED):
        return False
    scram = SCRAM_MECHANISMS[mechanism]
    stored_key = scram.stored_key(scram.salted_password(password, bytes(stored.salt), stored.iterations))
    return hmac.compare_digest(stored_key, bytes(stored.stored_key))


def super_users(topology: Topology) -> Steps[Collection[str]]:
    """Return the principals that no ACL restricts. Apache Kafka does not show them. Raises NotAuthorized."""
    node = min(broker.node_id for broker in (yield from fetch_metadata([], topology)).brokers)
    values = yield from config_values(
        BROKER, [str(node)], [AUTHORIZER, SUPER_USERS], on_refusal=check, node=node
    )
    settings = authorization_settings(values[str(node)])
    return settings.super_users if settings.is_enabled else ()


def danger_of_new_password(topology: Topology, name: str) -> Steps[str | None]:
    """Return why a user's new password must also be written to its client settings, or None."""
    try:
        principals = yield from super_users(topology)
    except NotAuthorized:
        return "telling whether this locks out a super user needs DescribeConfigs on the cluster"
    if f"User:{name}" not in principals:
        return None
    command = shlex.join(["rafka", "user", "password", name, "--output", "FILE"])
    return (
        f"{name} is a super user, whose client settings, such as admin.properties, would stop working: "
        f"`{command}` also rewrites such a file"
    )


def danger_of_deleting_users(topology: Topology, names: Collection[str]) -> Steps[str | None]:
    """Return why nobody might be able to administer the cluster without these users' passwords, or None.

    Only a super user with a stored password counts as a way in. The others, such as a certificate's name, may belong
    to the nodes or to nobody.
    """
    try:
        principals = yield from super_users(topology)
    except NotAuthorized:
        return "telling whether a super user remains needs DescribeConfigs on the cluster"
    deleted = sorted(name for name in names if f"User:{name}" in principals)
    if not deleted or ANONYMOUS in principals:
        return None
    remaining = (yield from stored_users()).keys() - {*names, NODE_USER}
    if any(f"User:{name}" in principals for name in remaining):
        return None
    return (
        f"without {' and '.join(deleted)}, no super user could log in with a password: first create another user, "
        f"and add it to {SUPER_USERS}"
    )
