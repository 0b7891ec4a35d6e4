"""The interface between a connection and the server's side of a SASL mechanism."""

from typing import Protocol

from rafka.core.client_identity import UserGroups
from rafka.core.shape import value
from rafka.core.types import Now


@value
class Subject:
    """The identity that a login has proven."""

    principal: str
    by_token: bool = False
    """Whether the login used a delegation token."""
    expires_ms: int | None = None
    """The wall time at which the credential expires, if it does."""
    groups: UserGroups = ()
    issued_ms: int | None = None
    """When the bearer token was issued, if the login used one."""
    credential: tuple[object, ...] = ()
    """The key of the stored credential in the metadata image; empty if the login used none."""


class LoginFailure(Exception):
    """A refused login.

    `reason` is for the broker's log. `message` is for the client; "" stands for Kafka's general message. Neither
    text quotes the client's input, in which a password may have taken the place of a name.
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
