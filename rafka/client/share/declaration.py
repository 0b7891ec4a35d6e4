"""Declares a job queue: a share group that runs all committed jobs, pauses between retries, and has dead letters.

A declaration only adds what is missing, so every worker can repeat it at each start, also at the same time.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

from rafka.client.configs import alter_configs, check_as, config_values, setting_steps
from rafka.client.dead_letters.letters import QUEUE_ENABLED, QUEUE_SETTING, TRACEBACKS_SUFFIX
from rafka.client.dead_letters.share_groups import QUEUE_PREFIX, queue_warnings, setting_of
from rafka.client.dead_letters.topics import ensure_lasting_topic
from rafka.client.errors import BrokerError, ClientError, NotAuthorized, Unanswered, check, is_retriable
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.protections import need_encrypted_outputs
from rafka.client.script import PROBE_MS, Sleep, Steps, call
from rafka.client.share.finished_jobs import JOB_TOPIC_MARK
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.config import sources
from rafka.core.config.group import COPIES_RECORDS, ISOLATION_LEVEL, OFFSET_RESET, RETRY_BACKOFF
from rafka.core.config.resource_types import BROKER, GROUP, TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.metadata.features import SHARE_FEATURE, versions_request
from rafka.core.tenant.names import visible_name

READER_SETTINGS: Final = {OFFSET_RESET: "earliest", ISOLATION_LEVEL: "read_committed"}
QUEUE_SETTINGS: Final = {**READER_SETTINGS, COPIES_RECORDS: "true"}
_DEAD_LETTERS_LEVEL: Final = 2
FIRST_PAUSE_MS: Final = 1000
_POLL_MS: Final = 20


class DeclaredQueue(NamedTuple):
    """The result of declaring a queue."""

    changes: list[str]
    """What was created or set, such as "create topic emails"."""
    warnings: list[str]


def declare_queue(topology: Topology, group: str, topics: Sequence[str]) -> Steps[DeclaredQueue]:
    """Create a queue's missing topics, and give its group the settings that nobody has set.

    Raises NotAuthorized, which names the missing permission, or ClientError if the cluster has no dead letters.
    """
    result = DeclaredQueue([], [])
    own = yield from own_settings(group)
    for topic in topics:
        result.changes.extend((yield from _create_if_missing(topology, topic, (), -1, JOB_TOPIC_MARK)))
    dead_letters = own.get(QUEUE_SETTING)
    if dead_letters is None:
        dead_letters = yield from dead_letter_topic(topology, group)
    if dead_letters:  # somebody may have chosen to have none
        yield from _declare_dead_letters(topology, dead_letters, topics, result)

    if RETRY_BACKOFF not in own:
        try:
            result.changes.extend((yield from _set(GROUP, group, {RETRY_BACKOFF: str(FIRST_PAUSE_MS)})))
        except BrokerError as error:
            if isinstance(error, NotAuthorized) or is_retriable(error):
                raise
            # Apache Kafka lacks the setting.
            result.warnings.append(f"share group {group} retries without a pause: {error}")
    wanted = {**QUEUE_SETTINGS, QUEUE_SETTING: dead_letters}
    result.changes.extend((yield from add_group_settings(topology, group, wanted, own)))
    result.warnings.extend((yield from queue_warnings(topology, {group: dead_letters})))
    return result


def has_dead_letters() -> Steps[bool]:
    """Return whether the cluster writes dead letters for share groups."""
    versions = yield from call(versions_request(), ApiVersionsResponse)
    return any(
        feature.name == SHARE_FEATURE and feature.max_version_level >= _DEAD_LETTERS_LEVEL
        for feature in versions.finalized_features
    )


def add_group_settings(
    topology: Topology, group: str, wanted: Mapping[str, str], own: Mapping[str, str]
) -> Steps[list[str]]:
    """Give a group those of the `wanted` settings that are not among its `own`, and return the changes."""
    changes = yield from _set(GROUP, group, {name: text for name, text in wanted.items() if name not in own})
    if changes:
        yield from _await_brokers(topology, group, wanted.keys())
    return changes


def dead_letter_topic(topology: Topology, group: str) -> Steps[str]:
    """Return the name for a group's dead letters, which begins with the prefix that the brokers require."""
    return dead_letter_name(group, (yield from _required_prefix(topology)))


def dead_letter_name(group: str, prefix: str = "") -> str:
    """Return the name for a group's dead letters, by default with the brokers' default prefix."""
    return (prefix or "dlq.") + re.sub(r"[^A-Za-z0-9._-]", "_", group)


def prepare_dead_letters(topology: Topology, name: str, origins: Sequence[str]) -> Steps[list[str]]:
    """Make a topic ready for the dead letters of share groups, and return the changes. Raises ClientError."""
    if not (yield from has_dead_letters()):
        raise ClientError(
            f"dead letters need the feature level {SHARE_FEATURE}={_DEAD_LETTERS_LEVEL}: run `rafka feature upgrade`, "
            "or do without them, as Worker(declare=False) can"
        )
    yield from fetch_metadata([], topology)
    prefix = yield from _required_prefix(topology)
    if not visible_name(name).startswith(prefix):
        raise ClientError(
            f"the dead-letter topic {name} must begin with {prefix!r}, the brokers' {QUEUE_PREFIX}"
        )
    enabled = {QUEUE_ENABLED: "true"}
    if changes := (yield from _create_if_missing(topology, name, origins, 1, enabled)):
        return changes
    # The administrator who has created the topic may have kept its settings private.
    if (yield from setting_of(TOPIC, [name], QUEUE_ENABLED)).get(name, "true") == "true":
        return []
    return (yield from _set(TOPIC, name, enabled))


def _required_prefix(topology: Topology) -> Steps[str]:
    """Return what the names of dead-letter topics must begin with, or "" if the user cannot find out."""
    node = min(topology.addresses)
    with suppress(Unanswered):
        return (yield from setting_of(BROKER, [str(node)], QUEUE_PREFIX, node)).get(str(node), "")
    return ""


def _declare_dead_letters(
    topology: Topology, name: str, origins: Sequence[str], result: DeclaredQueue
) -> Steps[None]:
    result.changes.extend((yield from prepare_dead_letters(topology, name, origins)))
    # Tracebacks are found by the time of their letter, so both need the brokers' clock.
    settings = {"message.timestamp.type": "LogAppendTime"}
    if retention := (yield from setting_of(TOPIC, [name], "retention.ms")).get(name):
        settings["retention.ms"] = retention
    result.changes.extend(
        (yield from _create_if_missing(topology, name + TRACEBACKS_SUFFIX, [*origins, name], 1, settings))
    )
    # Topics that existed before have not inherited the key of an origin that the queue has gained since.
    yield from need_encrypted_outputs(topology, origins, [name, name + TRACEBACKS_SUFFIX])


def _create_if_missing(
    topology: Topology, name: str, origins: Sequence[str], partitions: int, settings: Mapping[str, str]
) -> Steps[list[str]]:
    """Return the change, if there was one."""
    (metadata,) = (yield from fetch_metadata([name], topology)).topics
    if metadata.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        with _needing("Describe, and Create if it is missing,", f"topic {name}"):
            check(metadata.error_code, name)
        return []
    with _needing("Create", f"topic {name}"):
        is_new = yield from ensure_lasting_topic(topology, name, origins, partitions, settings)
    return [f"create topic {name}"] if is_new else []


def own_settings(group: str, node: int | None = None) -> Steps[dict[str, str]]:
    """Return the settings that somebody has given a group."""
    with _needing("DescribeConfigs", f"group {group}"):
        settings = yield from config_values(
            GROUP, [group], on_refusal=check, source=sources.DYNAMIC_GROUP, node=node, timeout_ms=PROBE_MS
        )
    return settings[group]


def _set(kind: int, name: str, settings: Mapping[str, str]) -> Steps[list[str]]:
    """Change settings, and return a phrase for each."""
    resource = f"group {name}" if kind == GROUP else f"topic {name}"
    if settings:
        with _needing("AlterConfigs", resource):
            yield from alter_configs({(kind, name): setting_steps(settings)}, on_refusal=check_as(resource))
    return [f"set {key}={text} for {resource}" for key, text in settings.items()]


def _await_brokers(topology: Topology, group: str, names: Iterable[str]) -> Steps[None]:
    """Wait until the brokers know a group's settings. A leader that lacked them would start the group at the end."""
    wanted = set(names)
    for node in list(topology.addresses):
        with suppress(Unanswered):  # a broker catches up before it serves again
            for _ in range(PROBE_MS // _POLL_MS):
                if wanted.issubset((yield from own_settings(group, node))):
                    break
                yield Sleep(_POLL_MS)


@contextmanager
def _needing(operation: str, resource: str) -> Iterator[None]:
    try:
        yield
    except NotAuthorized as error:
        raise NotAuthorized(error.code, resource, f"preparing the group needs {operation} on it") from None
