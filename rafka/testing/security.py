"""The certificates and users of a secure test broker or cluster."""

import datetime as dt
import ssl
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from rafka.client.errors import AuthenticationFailed
from rafka.client.security import export, users
from rafka.client.security.settings import ClientSecurity
from rafka.core.config.security.sasl import FAILURE_DELAY
from rafka.core.errors import ConfigError
from rafka.io.entropy import SystemEntropy
from rafka.io.secure_settings import ADMIN, NODE
from rafka.io.secure_setup import prepare_secure_setup
from rafka.io.storage.datadir import secure_dir_of
from rafka.testing.client import SecurePort, ask
from rafka.testing.routes import Routes
from rafka.testing.scratch import ScratchDirectory
from rafka.testing.waits import WaitTimeout, attempts


def _aiokafka_keywords(login: ClientSecurity) -> dict[str, Any]:
    """Return the keywords of kafka-python, but with a TLS context, because aiokafka takes no file names."""
    keywords: dict[str, Any] = dict(export.kafka_python_keywords(login))
    if "ssl_cafile" in keywords:
        keywords["ssl_context"] = ssl.create_default_context(cafile=keywords.pop("ssl_cafile"))
    return keywords


STYLES: dict[str, Callable[[ClientSecurity], dict[str, Any]]] = {
    "librdkafka": export.librdkafka_properties,
    "java": export.java_properties,
    "kafka-python": export.kafka_python_keywords,
    "aiokafka": _aiokafka_keywords,
}


class DeploymentSecurity:
    """The certificates and logins of one secure test broker or cluster.

    If `data_dir` is given, the keys are stored with it and outlast the test. If it is "", they are temporary.
    """

    def __init__(self, data_dir: str) -> None:
        self._temporary = None if data_dir else ScratchDirectory("rafka-test-keys-")
        self._directory = secure_dir_of(data_dir) if self._temporary is None else self._temporary.path
        self.logins: dict[str, ClientSecurity] = {}
        """The client settings of each user, by name."""

    def close(self) -> None:
        """Remove a temporary directory."""
        if self._temporary is not None:
            self._temporary.remove()

    def complete(self, given: Mapping[str, str]) -> dict[str, str]:
        """Return a node's settings with TLS, SCRAM and ACLs on."""
        with _real_datetime_classes():
            self._setup = prepare_secure_setup(self._directory, {FAILURE_DELAY: "0", **given})
        self.logins.setdefault(ADMIN, self._setup.login(ADMIN, self._setup.password))
        return self._setup.settings

    @property
    def admin(self) -> ClientSecurity:
        """The login of the helpers."""
        return self.logins[ADMIN]

    def create_user(self, user: str, password: str | None, routes: Routes, ports: Sequence[int]) -> None:
        """Set a password, and wait until it works at these ports. Raises RafkaError."""
        if user in (ADMIN, NODE):
            raise ConfigError("name", user, "is a user of the test helpers", "choose another")
        password = users.new_password(SystemEntropy()) if password is None else password
        login = self._setup.login(user, password)
        routes.set_password(user, password)
        self.logins[user] = login
        for _ in attempts():
            with suppress(AuthenticationFailed):
                for port in ports:
                    ask(SecurePort(port, login))
                return
        raise WaitTimeout(f"the user {user} was stored, but cannot log in")

    def login(self, user: str) -> ClientSecurity:
        """Return the login of a user."""
        if user not in self.logins:
            raise ConfigError("user", user, "no such user", "call create_user first")
        return self.logins[user]


@contextmanager
def _real_datetime_classes() -> Iterator[None]:
    """Use the real `date` and `datetime` within the block, even if freezegun has replaced them.

    cryptography keeps the classes that it finds at its first use, and would refuse real times after the freeze.
    """
    found = {"date": dt.date, "datetime": dt.datetime}
    for name, cls in found.items():
        if getattr(cls, "__module__", "").startswith("freezegun"):
            setattr(dt, name, cls.__base__)
    try:
        yield
    finally:
        vars(dt).update(found)
