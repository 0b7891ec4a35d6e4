"""Creates the topics whose records wait for somebody, such as dead letters, so that retention does not delete them."""

from collections.abc import Mapping, Sequence
from typing import Final

from rafka.client.errors import BrokerError
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.protections import create_derived_topic
from rafka.client.script import Steps
from rafka.core.errors import ErrorCode

NO_RETENTION_LIMIT: Final = {"retention.ms": "-1", "retention.bytes": "-1"}


def ensure_lasting_topic(
    topology: Topology,
    name: str,
    origins: Sequence[str],
    partitions: int = 1,
    settings: Mapping[str, str] | None = None,
) -> Steps[bool]:
    """Create a topic that keeps its records, unless it exists. Return whether it is new.

    `origins` are the topics whose data it will hold. If a topic policy limits retention, the cluster's default holds.
    """
    (metadata,) = (yield from fetch_metadata([name], topology)).topics
    if metadata.error_code == ErrorCode.NONE:
        return False
    # With a broker's default of `compact`, a record would replace an earlier one with the same key.
    own = {"cleanup.policy": "delete", **(settings or {})}
    try:
        try:
            yield from create_derived_topic(name, origins, partitions, NO_RETENTION_LIMIT | own)
        except BrokerError as error:
            if error.code != ErrorCode.POLICY_VIOLATION:
                raise
            yield from create_derived_topic(name, origins, partitions, own)
    except BrokerError as error:
        if error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
            raise
        return False
    return True
