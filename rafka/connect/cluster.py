"""The connection settings of a pipeline's cluster, and helpers that create the topics a pipeline needs."""

from collections.abc import Mapping, Sequence
from typing import Any

import attrs

from rafka.client.blocking import Admin, Consumer, Producer
from rafka.client.errors import BrokerError, NotThere
from rafka.client.protections import create_derived_topic
from rafka.client.security.settings import ClientSecurity
from rafka.core.errors import ErrorCode

OPERATION_TIMEOUT_MS = 20_000
"""Shorter than a client's default, so that a connector's status soon shows that the cluster is away."""


@attrs.frozen
class ConnectCluster:
    """A factory for clients of one cluster. Each method passes its keyword options on to the client it creates."""

    bootstrap: str
    security: ClientSecurity | None = None
    client_id: str = "rafka-connect"

    def producer(self, **options: Any) -> Producer:
        return Producer(self.bootstrap, **self._with(options))

    def consumer(self, *topics: str, **options: Any) -> Consumer:
        """Return a consumer of committed records that commits nothing by itself."""
        defaults = {"isolation_level": "read_committed", "enable_auto_commit": False}
        return Consumer(self.bootstrap, *topics, **self._with(defaults | options))

    def admin(self, **options: Any) -> Admin:
        return Admin(self.bootstrap, **self._with(options))

    def options(self) -> dict[str, Any]:
        """Return the options that all its clients have."""
        return {
            "security": self.security,
            "client_id": self.client_id,
            "operation_timeout_ms": OPERATION_TIMEOUT_MS,
        }

    def _with(self, options: dict[str, Any]) -> dict[str, Any]:
        return self.options() | options


def ensure_topic(
    admin: Admin, name: str, partitions: int, configs: Mapping[str, str], origins: Sequence[str] = ()
) -> None:
    """Create a topic unless it exists, which then needs no right to create. Raises ClientError.

    `origins` are the topics whose data it will hold.
    """
    try:
        admin.describe_topic(name)
    except NotThere:
        try:
            admin.perform(
                lambda _: create_derived_topic(name, origins, partitions, configs), f"creating topic {name}"
            )
        except BrokerError as error:
            if error.code == ErrorCode.POLICY_VIOLATION:
                remedy = "Create the topic beforehand within the limit, or have the limit raised."
                raise BrokerError(error.code, error.about, f"{error.message} {remedy}", name) from None
            if error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                raise


def ensure_state_topic(admin: Admin, name: str, configs: Mapping[str, str]) -> None:
    """Create a topic with one partition for the connectors' own state, unless it exists.

    If the cluster's topic policy refuses `configs`, the topic is created with only their cleanup policy.
    """
    try:
        ensure_topic(admin, name, 1, configs)
    except BrokerError as error:
        if error.code != ErrorCode.POLICY_VIOLATION:
            raise
        ensure_topic(admin, name, 1, {"cleanup.policy": configs["cleanup.policy"]})
