"""Closes the connections of a revoked user, and those that logged in with a credential that has been removed.

A session is an authenticated connection. It depends on up to two entities of the metadata image: the last
revocation of its user, and its SCRAM credential or delegation token. This module watches those entities for
changes. A new password ends no session, so that passwords can be rotated.
"""

from rafka.core.api.describe_user_request import DescribeUserRequest
from rafka.core.api.describe_user_response import DescribeUserResponse
from rafka.core.client_identity import ANONYMOUS, ClientIdentity
from rafka.core.effects import Close, Reply
from rafka.core.events import Requested
from rafka.core.message import Message
from rafka.core.metadata.credentials.lookup import (
    revocation_key,
    revoked_at_ms,
    scram_credentials,
    token_removals,
)
from rafka.core.metadata.opaque_records import EntityKey
from rafka.core.node.context import NodeContext
from rafka.core.shape import field, mutable
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.delegation_token_record import DelegationTokenRecord
from rafka.core.types import ConnId, Now


@mutable
class _Watch:
    """The connections that depend on one metadata entity, and the entity's record at the last check."""

    record: Message | None
    conns: dict[ConnId, None] = field(factory=dict)


class OpenSessions:
    """Tracks the authenticated connections of one node, whatever their protocol and authentication method."""

    def __init__(self, node: NodeContext) -> None:
        self.out, self.image, self.router = node.out, node.image, node.router
        self._watches: dict[EntityKey, _Watch] = {}
        self._keys: dict[ConnId, list[EntityKey]] = {}
        """The entities on which each connection depends, as keys of `image.carried`, which has their records."""
        self._checked_offset = -1

    def on_connected(self, conn: ConnId, client: ClientIdentity, _now: Now) -> None:
        """Begin the session of a connection that has shown a certificate."""
        if client.principal != ANONYMOUS:
            self.opened(conn, client.principal)

    def on_disconnected(self, conn: ConnId, _now: Now) -> None:
        """Forget a connection."""
        self._forget(conn)

    def on_quorum(self, _now: Now) -> None:
        """End the sessions that newly committed metadata records have invalidated."""
        self._check()

    def handle(self, request: Requested, _client: ClientIdentity, _now: Now) -> None:
        """Answer a DescribeUser, with what this node knows."""
        assert isinstance(request.body, DescribeUserRequest)
        principal = request.body.principal
        watch = self._watches.get(revocation_key(principal))
        response = DescribeUserResponse(
            revoked_at_ms=revoked_at_ms(self.image, principal),
            credentials=sum(
                f"User:{credential.name}" == principal for credential in scram_credentials(self.image)
            ),
            tokens=len(token_removals(self.image, {principal})),
            sessions=0 if watch is None else len(watch.conns),
        )
        self.out.effects.append(Reply(request.conn, request.correlation, response))

    def opened(self, conn: ConnId, principal: str, credential: EntityKey = ()) -> None:
        """Begin or renew a connection's session. `credential` is the key of the stored credential it used, if any."""
        self._check()
        self._forget(conn)
        self._keys[conn] = [revocation_key(principal), *([credential] if credential else [])]
        for key in self._keys[conn]:
            self._watches.setdefault(key, _Watch(self.image.carried.get(key))).conns[conn] = None

    def _forget(self, conn: ConnId) -> None:
        for key in self._keys.pop(conn, ()):
            del self._watches[key].conns[conn]
            if not self._watches[key].conns:
                del self._watches[key]

    def _check(self) -> None:
        if self._checked_offset == self.image.offset:
            return
        self._checked_offset = self.image.offset
        records = self.image.carried
        changed = [
            (key, watch) for key, watch in self._watches.items() if records.get(key) is not watch.record
        ]
        for key, watch in changed:
            before, watch.record = watch.record, records.get(key)
            if watch.conns and (reason := _reason_to_end(before, watch.record)):
                self._end(list(watch.conns), reason)

    def _end(self, conns: list[ConnId], reason: str) -> None:
        principal = self.router.clients[conns[0]].principal
        self.out.note("info", "sessions ended", principal=principal, connections=len(conns), reason=reason)
        for conn in conns:
            self._forget(conn)
            self.router.drop_held(conn)
            self.out.effects.append(Close(conn, reason))


def _reason_to_end(before: Message | None, after: Message | None) -> str:
    """Return why a change of an entity ends the sessions that rest on it; "" if it does not."""
    # A revocation is a ConfigRecord whose value is its time. Its removal ends no session.
    if isinstance(after, ConfigRecord):
        is_new = not isinstance(before, ConfigRecord) or before.value != after.value
        return "the user is revoked" if is_new else ""
    if isinstance(before, DelegationTokenRecord):
        is_still_valid = (
            isinstance(after, DelegationTokenRecord)
            and after.expiration_timestamp >= before.expiration_timestamp
        )
        return "" if is_still_valid else "the delegation token is removed or shortened"
    return "the credential is deleted" if after is None and not isinstance(before, ConfigRecord) else ""
