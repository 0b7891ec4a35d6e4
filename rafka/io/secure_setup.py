"""The certificates, first users and settings behind `rafka run --secure` and `rafka.testing.broker(secure=True)`.

They are kept beside the data directory, so that a copy of the data has no keys:

    ca.pem, ca.key, server.pem       as from `rafka tls init`
    trusted.pem                      what clients trust, if neither ca.pem nor another PEM file fits
    admin.properties                 the administrator's settings for Java and `rafka`; its password is read from here
    admin.librdkafka.properties      the same for librdkafka
    node.secret, token.secret        the password with which nodes log in at each other; the key of delegation tokens
"""

import socket
from base64 import b64encode
from collections.abc import Iterator, Mapping
from pathlib import Path

from rafka.client.security import export
from rafka.client.security import properties as names
from rafka.client.security.settings import ClientSecurity
from rafka.client.security.users import new_password
from rafka.core.config.properties import read_properties
from rafka.core.config.quorum import CONTROLLER_NAMES, EVERYWHERE
from rafka.core.config.security.authorization import AUTHORIZER, STANDARD_AUTHORIZER, SUPER_USERS
from rafka.core.config.security.listeners import PROTOCOLS, TLS_PROTOCOLS, override_name
from rafka.core.config.security.sasl import (
    BROKER_MECHANISM,
    CONTROLLER_MECHANISM,
    ENABLED_MECHANISMS,
    INITIAL_USERS,
    JAAS_CONFIG,
    REAUTH,
    SIGNING_KEY,
)
from rafka.core.config.setting import entries
from rafka.core.errors import ConfigError, RafkaError
from rafka.core.security.sasl.scram import ITERATIONS_MIN, SCRAM_MECHANISMS
from rafka.formats.encoding import decode
from rafka.io.entropy import SystemEntropy
from rafka.tls.authority import init_directory, replace_file
from rafka.tls.certificates import Certificate
from rafka.tls.contexts import pem_text
from rafka.tls.server_trust import ServerTrust, server_trust_of
from rafka.tls.stores import KEY_SOURCES, TRUST_SOURCES, authorities_of, listener_properties, read_stores

ADMIN, NODE = "admin", "rafka-node"
PROTOCOL = "SASL_SSL"
PROTOCOL_MAP = "listener.security.protocol.map"
REAUTH_MS = 3_600_000
"""The longest time for which a deleted user's connections last."""


class SecureSetup:
    """Creates the missing files of a directory. Raises RafkaError.

    given: broker settings with `listeners`. settings: the same, completed. is_new: whether the administrator is.
    """

    def __init__(self, directory: str, given: Mapping[str, str]) -> None:
        self.directory = Path(directory).absolute()
        self.java_file = self.directory / f"{ADMIN}.properties"
        self.librdkafka_file = self.directory / f"{ADMIN}.librdkafka.properties"
        self._mechanism = _scram_mechanism(given)
        self.settings = {**_switches(given, self._mechanism), **given}
        self.settings[SUPER_USERS] = f"User:{ADMIN};User:{NODE};{given.get(SUPER_USERS, '')}".rstrip(";")
        try:
            self.directory.mkdir(0o700, parents=True, exist_ok=True)
            own = [] if any(map(given.get, KEY_SOURCES)) else self._add_certificates()
            self._examined: ServerTrust | None = None
            self._trust = self._client_trust(given, own)
            self.is_new = not self.java_file.exists()
            self.password = new_password(SystemEntropy()) if self.is_new else self._read_password()
            if self.is_new:
                replace_file(self.java_file, export.java_file(self.login(ADMIN, self.password), "").encode())
            node_password = self._secret("node")
            self.settings.setdefault(SIGNING_KEY, self._secret("token"))
        except OSError as error:
            raise RafkaError(f"cannot keep keys in {self.directory}: {error.strerror}") from error
        jaas = export.java_properties(self.login(NODE, node_password))[names.JAAS]
        for listener in () if JAAS_CONFIG in given else _listener_names(given):
            self.settings.setdefault(override_name(JAAS_CONFIG, listener, self._mechanism), jaas)
        users = [_credential(ADMIN, one, self.password) for one in SCRAM_MECHANISMS]
        users += [_credential(NODE, self._mechanism, node_password), given.get(INITIAL_USERS, "")]
        self.settings[INITIAL_USERS] = " ".join(users)

    def login(self, user: str, password: str) -> ClientSecurity:
        """Return the settings of a client."""
        own = {
            names.PROTOCOL: PROTOCOL,
            names.MECHANISM: self._mechanism,
            names.USERNAME: user,
            names.PASSWORD: password,
        }
        return ClientSecurity(own | self._trust)

    def publish(self, servers: str) -> None:
        """Write the administrator's files for these addresses. Raises OSError, RafkaError."""
        for path, text_of in (
            (self.java_file, export.java_file),
            (self.librdkafka_file, export.librdkafka_file),
        ):
            replace_file(path, text_of(self.login(ADMIN, self.password), servers).encode())

    def doubts(self, host: str) -> Iterator[str]:
        """Yield a sentence for each reason why the administrator's files may not work. host: the one in them."""
        if (trust := self._examined) is None:
            return
        if not trust.trial.names(host):
            yield f"the certificate is not valid for {host}: give --advertise with one of its names"
        if not (trust.is_covered or trust.issuers or trust.own.issuer == trust.own.name):
            yield "these files trust only the present certificate: append its authority's to the key store"

    def _client_trust(self, given: Mapping[str, str], own: list[Certificate]) -> dict[str, str]:
        """Return the ssl.truststore.* properties with which a client accepts the broker. own: this directory's CA."""
        controllers = entries(given.get(CONTROLLER_NAMES, "").upper())
        listener = next((one for one in _listener_names(given) if one not in controllers), "")
        properties = listener_properties(self.settings, listener)
        store = {name: text for name, text in properties.items() if name.startswith("ssl.truststore.")}
        if not any(name.endswith((*KEY_SOURCES, *TRUST_SOURCES)) for name in given):
            return store
        trust = self._examined = server_trust_of(properties, own)
        if trust.is_covered and export.TRUST_TEXT not in store and "ssl.truststore.password" not in store:
            return store
        wanted = trust.trusted if trust.is_covered else trust.issuers or [trust.own]
        path = self.directory / "trusted.pem"
        replace_file(path, pem_text(one.encoded for one in wanted).encode(), 0o644)
        return {export.TRUST_TYPE: "PEM", export.TRUST_STORE: str(path)}

    def _add_certificates(self) -> list[Certificate]:
        """Complete the settings with the stores of a development authority, and return its certificate."""
        listeners = entries(f"{self.settings['listeners']},{self.settings.get('advertised.listeners', '')}")
        hosts = {one.partition("://")[2].rpartition(":")[0].strip("[]") for one in listeners}
        if hosts.intersection(EVERYWHERE):
            hosts |= {socket.gethostname(), socket.getfqdn()}
        made = init_directory(self.directory, sorted(hosts.difference(EVERYWHERE)), ()).server_settings()
        has_trust = any(map(self.settings.get, TRUST_SOURCES))
        self.settings |= {
            name: text for name, text in made.items() if not (has_trust and "truststore" in name)
        }
        return authorities_of(read_stores(made), made)

    def _read_password(self) -> str:
        try:
            given = read_properties(decode(self.java_file.read_bytes()))
            return str(
                names.translate({name: given.get(name) for name in (names.JAAS, names.PASSWORD)})[
                    names.PASSWORD
                ]
            )
        except (KeyError, ValueError, RafkaError):
            raise RafkaError(
                f"{self.java_file} has no readable {names.JAAS} with a password: restore it"
            ) from None

    def _secret(self, name: str) -> str:
        path = self.directory / f"{name}.secret"
        if not path.exists():
            replace_file(path, f"{new_password(SystemEntropy())}\n".encode())
        if not (secret := decode(path.read_bytes()).strip()):
            raise RafkaError(f"{path} is empty: restore it")
        return secret


def _scram_mechanism(given: Mapping[str, str]) -> str:
    enabled = entries(given.get(ENABLED_MECHANISMS, "").upper()) or SCRAM_MECHANISMS
    if not (usable := [one for one in enabled if one in SCRAM_MECHANISMS]):
        raise ConfigError(
            ENABLED_MECHANISMS, given[ENABLED_MECHANISMS], "the first administrator needs SCRAM"
        )
    return max(usable)


def _listener_names(given: Mapping[str, str]) -> list[str]:
    listeners = entries(f"{given['listeners']},{given.get(CONTROLLER_NAMES, '')}".upper())
    return [one.partition("://")[0] for one in listeners]


def _switches(given: Mapping[str, str], mechanism: str) -> dict[str, str]:
    """Return the defaults that turn TLS, SASL and ACLs on. Raises ConfigError if a given setting turns one off."""
    if not given.get(AUTHORIZER, STANDARD_AUTHORIZER).strip():
        raise ConfigError(AUTHORIZER, "", "a secure broker needs the authorizer", "leave it out")
    mapped = dict(
        one.replace(" ", "").partition(":")[::2] for one in entries(given.get(PROTOCOL_MAP, "").upper())
    )
    protocols = {}
    for name in _listener_names(given):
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


def _credential(user: str, mechanism: str, password: str) -> str:
    """Return a value of --add-scram. It is salted here, because that syntax cannot hold every password."""
    salt = SystemEntropy().bytes(24)
    salted = SCRAM_MECHANISMS[mechanism].salted_password(password, salt, ITERATIONS_MIN)
    fields = f'salt="{b64encode(salt).decode()}",saltedpassword="{b64encode(salted).decode()}"'
    return f"{mechanism}=[name={user},iterations={ITERATIONS_MIN},{fields}]"
