"""The interface between a connection and the server's side of a SASL mechanism."""

from typing import Protocol

from rafka.core.client_identity import UserGroups
from rafka.core.shape import value
from rafka.core.types import Now


@value
class Subject:
    """A proven identity. expires_ms: the wall time at which its credential ends, if it does.

    issued_ms: when a bearer token was issued. credential: the key of a stored one in the metadata image.
    """

    principal: str
    by_token: bool = False
    expires_ms: int | None = None
    groups: UserGroups = ()
    issued_ms: int | None = None
    credential: tuple[object, ...] = ()


class LoginFailure(Exception):
    """A refused login. reason: for the broker's log; message: for the client, or "" for Kafka's general one.

    Neither text quotes the client's input, in which a password may have taken the place of a name.
    """

    def __init__(self, reason: str, message: str = "") -> None:
        super().__init__(reason)
        self.reason = reason
        self.message = message


class LoginDeferred(Exception):
    """The broker cannot decide yet, and the same message is to be evaluated again. Its text says what is missing.

    Clients take a refusal as final, so a broker that is still loading credentials must not refuse.
    """


class ServerMechanism(Protocol):
    """One exchange of a mechanism."""

    def evaluate(self, message: bytes, now: Now) -> tuple[bytes, Subject | None]:
        """Return the answer, and the subject once it is proven. Raises LoginFailure or LoginDeferred."""
