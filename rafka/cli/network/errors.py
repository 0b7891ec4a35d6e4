"""Error codes as exceptions, and the codes that commands retry."""

import re

from rafka.client.errors import denial, meaning
from rafka.core.errors import ErrorCode, RafkaError

CONTROLLER_HINT = "is a majority of the controllers running?"
"""The hint for a request that needs the active controller and gets no response."""
GENERIC_MESSAGE = "This server does not host this topic-partition."
"""Kafka's default message for UNKNOWN_TOPIC_OR_PARTITION."""

TRANSIENT = frozenset(
    {
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.BROKER_NOT_AVAILABLE,
    }
)
"""The error codes of a failover, which end once another node has taken over."""


class Unavailable(RafkaError):
    """The responsible broker is unavailable. A retry may succeed."""


def check(error_code: int, name: str, message: str | None) -> None:
    """Raise RafkaError with the broker's message or the code's meaning: Unavailable if the code is transient."""
    if error_code != ErrorCode.NONE:
        raise error_of(error_code, name, message)


def error_of(error_code: int, name: str, message: str | None) -> RafkaError:
    """Return the error that `check` raises."""
    error_class = Unavailable if error_code in TRANSIENT else RafkaError
    text = None if message == GENERIC_MESSAGE else message
    if text and error_code in (ErrorCode.INVALID_CONFIG, ErrorCode.INVALID_REQUEST):
        text = _newer_setting(text) or text
    return error_class(f"{name}: {denial(error_code, text) or text or meaning(error_code)}")


def _newer_setting(message: str) -> str | None:
    """Return a better message if a broker rejects as unknown a setting that this version of Rafka has."""
    from rafka.core.config.broker import BROKER_SETTINGS
    from rafka.core.config.topic import TOPIC_SETTINGS

    of_topics = re.findall(r"Unknown topic config name: (\S+)", message)
    of_brokers = re.findall(r"(\S+) \(there is no such broker setting", message)
    unknown = sorted(TOPIC_SETTINGS.keys() & of_topics | BROKER_SETTINGS.keys() & of_brokers)
    if not unknown:
        return None
    return (
        f"the cluster does not know {unknown[0]} yet, as a node runs an older Rafka, or Apache Kafka; "
        "`rafka upgrade check` shows the versions"
    )


def check_transient(error_code: int, name: str) -> None:
    """Raise Unavailable for a transient error code. The caller handles all others."""
    if error_code in TRANSIENT:
        check(error_code, name, None)
