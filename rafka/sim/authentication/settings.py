"""The SASL listener of simulated brokers. Nodes log in at each other; the usual workload keeps its plain listener."""

from collections.abc import Mapping
from typing import Final

LISTENER: Final = "SECURE"
PORT: Final = 9094
SESSION_MS: Final = 2500
SCRAM: Final = "SCRAM-SHA-256"
USER: Final = ("alice", "correct")
"""A name and password that are valid for PLAIN and SCRAM throughout a run."""
ISSUER: Final = "https://issuer.invalid"


def with_sasl_listener(pairs: Mapping[str, str], address: str) -> dict[str, str]:
    """Return a broker's settings with one more listener, which needs a login."""
    name, password = USER
    jaas = f"PlainLoginModule required username=node password=own user_node=own user_{name}={password};"
    return {
        **pairs,
        "listeners": f"{pairs['listeners']},{LISTENER}://{address}:{PORT}",
        "listener.security.protocol.map": f"PLAINTEXT:PLAINTEXT,{LISTENER}:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "inter.broker.listener.name": LISTENER,
        "sasl.enabled.mechanisms": f"PLAIN,{SCRAM},OAUTHBEARER",
        "listener.name.secure.plain.sasl.jaas.config": jaas,
        "listener.name.controller.plain.sasl.jaas.config": jaas,
        "sasl.scram.initial.users": f"{SCRAM}=[name={name},password={password}]",
        "connections.max.reauth.ms": str(SESSION_MS),
        "delegation.token.secret.key": "simulated",
        "delegation.token.expiry.check.interval.ms": "1000",
        "sasl.oauthbearer.jwks.endpoint.url": ISSUER,
        "sasl.oauthbearer.expected.issuer": ISSUER,
        "sasl.oauthbearer.expected.audience": LISTENER,
        "sasl.oauthbearer.clock.skew.seconds": "0",
    }
