"""The native listeners of a simulated broker: an open one, and one that needs a login."""

from collections.abc import Mapping
from typing import Final

from rafka.sim.authentication.settings import SCRAM, USER

NATIVE_PORT: Final = 7993
GUARDED_PORT: Final = 7994
LIFETIME_MS: Final = 1300
"""The lifetime of a login session, so short that a client renews it several times in a run."""
MECHANISMS: Final = ("PLAIN", SCRAM)


def with_native_listeners(pairs: Mapping[str, str], address: str) -> dict[str, str]:
    """Return a broker's settings with two more listeners, which speak the native protocol."""
    protocols = pairs.get("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT")
    name, password = USER
    return {
        **pairs,
        "listeners": f"{pairs['listeners']},NATIVE://{address}:{NATIVE_PORT},GUARDED://{address}:{GUARDED_PORT}",
        "listener.security.protocol.map": f"{protocols},NATIVE:PLAINTEXT,GUARDED:SASL_PLAINTEXT",
        "native.listeners": "NATIVE,GUARDED",
        "listener.name.guarded.sasl.enabled.mechanisms": ",".join(MECHANISMS),
        "listener.name.guarded.plain.sasl.jaas.config": f"PlainLoginModule required user_{name}={password};",
        "sasl.scram.initial.users": f"{SCRAM}=[name={name},password={password}]",
        **{
            f"listener.name.guarded.{mechanism.lower()}.connections.max.reauth.ms": str(LIFETIME_MS)
            for mechanism in MECHANISMS
        },
    }
