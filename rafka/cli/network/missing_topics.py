"""Errors for a topic that does not exist, which suggest the topic that the user probably meant."""

from collections.abc import Iterable

from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.errors import check, error_of
from rafka.client.network.topology import metadata_request
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import ErrorCode, RafkaError

MIN_SIMILARITY = 0.75


def no_such_topic(name: str, existing: Iterable[str]) -> RafkaError:
    """Return the error for a name that is not among the existing topics."""
    hint = _suggestion(name, existing) or "`rafka topic list` shows the topics"
    return RafkaError(f"there is no topic {name}: {hint}")


def check_topic_result(wire: BrokerConnection, error_code: int, name: str, message: str | None) -> None:
    """Raise like `check`. If the topic does not exist, ask the broker for a topic with a similar name."""
    if error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and (hint := _suggestion(name, topic_names(wire))):
        raise RafkaError(f"{error_of(error_code, name, message)} ({hint})")
    check(error_code, name, message)


def topic_names(wire: BrokerConnection) -> list[str]:
    """Return the topics that the user may describe, or none if the request fails: a hint must not hide the error."""
    try:
        topics = wire.call(metadata_request(None), MetadataResponse).topics
    except RafkaError:
        return []
    return [topic.name for topic in topics if topic.name]


def _suggestion(name: str, existing: Iterable[str]) -> str:
    from difflib import get_close_matches  # only needed after an error

    candidates = {topic.casefold(): topic for topic in existing if topic != name}
    closest = get_close_matches(name.casefold(), candidates, n=1, cutoff=MIN_SIMILARITY)
    return f"did you mean {candidates[closest[0]]}?" if closest else ""
