"""Computes the broker settings of a secure setup from the settings that the user has given. It writes no files."""

from base64 import b64encode
from collections.abc import Mapping

from rafka.core.config.quorum import CONTROLLER_NAMES
from rafka.core.config.security.authorization import AUTHORIZER, NODE_USER, STANDARD_AUTHORIZER, SUPER_USERS
from rafka.core.config.security.listeners import PROTOCOLS, TLS_PROTOCOLS
from rafka.core.config.security.sasl import (
    BROKER_MECHANISM,
    CONTROLLER_MECHANISM,
    ENABLED_MECHANISMS,
    REAUTH,
)
from rafka.core.config.setting import entries
from rafka.core.errors import ConfigError
from rafka.core.security.sasl.scram import ITERATIONS_MIN, SCRAM_MECHANISMS
from rafka.io.entropy import SystemEntropy

ADMIN = "admin"
NODE = NODE_USER
"""The user as which nodes log in at each other."""
PROTOCOL = "SASL_SSL"
PROTOCOL_MAP = "listener.security.protocol.map"
REAUTH_MS = 3_600_000
"""The longest time for which a deleted user's connections last."""


def strongest_scram(given: Mapping[str, str]) -> str:
    """Return the strongest enabled SCRAM mechanism. Raises ConfigError if none is enabled."""
    enabled = entries(given.get(ENABLED_MECHANISMS, "").upper()) or SCRAM_MECHANISMS
    usable = [mechanism for mechanism in enabled if mechanism in SCRAM_MECHANISMS]
    if not usable:
        raise ConfigError(
            ENABLED_MECHANISMS, given[ENABLED_MECHANISMS], "the first administrator needs SCRAM"
        )
    # SCRAM-SHA-512 sorts after SCRAM-SHA-256.
    return max(usable)


def listener_names(given: Mapping[str, str]) -> list[str]:
    """Return the names of the listeners, including those of the controllers."""
    listeners = entries(f"{given['listeners']},{given.get(CONTROLLER_NAMES, '')}".upper())
    return [listener.partition("://")[0] for listener in listeners]


def with_security(given: Mapping[str, str], mechanism: str) -> dict[str, str]:
    """Return the given settings with TLS, SASL and ACLs turned on, and the first users as super users."""
    settings = {**_secure_defaults(given, mechanism), **given}
    settings[SUPER_USERS] = f"User:{ADMIN};User:{NODE};{given.get(SUPER_USERS, '')}".rstrip(";")
    return settings


def _secure_defaults(given: Mapping[str, str], mechanism: str) -> dict[str, str]:
    """Return the defaults that turn TLS, SASL and ACLs on. Raises ConfigError if a given setting turns one off."""
    if not given.get(AUTHORIZER, STANDARD_AUTHORIZER).strip():
        raise ConfigError(AUTHORIZER, "", "a secure broker needs the authorizer", "leave it out")
    mapped = {}
    for entry in entries(given.get(PROTOCOL_MAP, "").upper()):
        name, _, protocol = entry.replace(" ", "").partition(":")
        mapped[name] = protocol
    protocols = {}
    for name in listener_names(given):
        protocols[name] = mapped.get(name, name if name in PROTOCOLS else PROTOCOL)
        if protocols[name] not in TLS_PROTOCOLS:
            raise ConfigError(
                "listeners", given["listeners"], f"{name} has no TLS", f"a secure broker uses {PROTOCOL}"
            )
    return {
        PROTOCOL_MAP: ",".join(map(":".join, protocols.items())),
        AUTHORIZER: STANDARD_AUTHORIZER,
        BROKER_MECHANISM: mechanism,
        CONTROLLER_MECHANISM: mechanism,
        REAUTH: str(REAUTH_MS),
    }


def initial_user(user: str, mechanism: str, password: str) -> str:
    """Return a value of --add-scram. It is salted here, because that syntax cannot hold every password."""
    salt = SystemEntropy().bytes(24)
    salted = SCRAM_MECHANISMS[mechanism].salted_password(password, salt, ITERATIONS_MIN)
    fields = f'salt="{b64encode(salt).decode()}",saltedpassword="{b64encode(salted).decode()}"'
    return f"{mechanism}=[name={user},iterations={ITERATIONS_MIN},{fields}]"
