"""The identity with which the running command opens all its connections."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from rafka.client.security.settings import ClientSecurity

_IN_USE: "list[tuple[ClientSecurity | None, str]]" = [(None, "")]
"""A stack of security settings and client ids. It is not a context variable, since the command's threads need it
too.
"""


def current() -> "ClientSecurity | None":
    """Return the settings for TLS and SASL; None if there are none."""
    return _IN_USE[-1][0]


def client_id() -> str:
    """Return the name of the command in the brokers' logs and quotas."""
    return _IN_USE[-1][1] or "rafka-cli"


@contextmanager
def using(security: "ClientSecurity | None", name: str = "") -> Iterator[None]:
    """Connect with these settings and this client id within the block."""
    _IN_USE.append((security, name))
    try:
        yield
    finally:
        _IN_USE.pop()
