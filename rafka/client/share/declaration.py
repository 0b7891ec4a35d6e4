"""Declares a job queue: a share group that runs all committed jobs, pauses between retries, and has dead letters.

A declaration only adds what is missing, so every worker can repeat it at each start, also at the same time.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

from rafka.client.configs import alter_configs, check_as, config_values, setting_steps, skip_refused
from rafka.client.dead_letters.letters import QUEUE_ENABLED, QUEUE_SETTING, TRACEBACKS_SUFFIX
from rafka.client.dead_letters.share_groups import QUEUE_PREFIX, drop_warnings, setting_of
from rafka.client.dead_letters.topics import ensure_lasting_topic
from rafka.client.errors import BrokerError, ClientError, NotAuthorized, Unanswered, check, is_retriable
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.protections import lost_encryption
from rafka.client.script import PROBE_MS, Sleep, Steps, call
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.config import resolve
from rafka.core.config.group import OFFSET_RESET, RETRY_BACKOFF
from rafka.core.errors import ErrorCode
from rafka.core.metadata.features import SHARE_FEATURE, versions_request
from rafka.core.metadata.image import BROKER, GROUP, TOPIC

ISOLATION_LEVEL: Final = "share.isolation.level"
READER_SETTINGS: Final = {OFFSET_RESET: "earliest", ISOLATION_LEVEL: "read_committed"}
QUEUE_SETTINGS: Final = {**READER_SETTINGS, "errors.deadletterqueue.copy.record.enable": "true"}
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
    if not (yield from has_dead_letters()):
        raise ClientError(
            f"a queue needs dead letters, and so the feature level {SHARE_FEATURE}={_DEAD_LETTERS_LEVEL}: run "
            "`rafka feature upgrade`, or let the group discard failed jobs with Worker(declare=False)"
        )
    result = DeclaredQueue([], [])
    own = yield from own_settings(group)
    for topic in topics:
        yield from _create_if_missing(topology, topic, (), -1, {}, result)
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
    result.warnings.extend((yield from drop_warnings(topology, {group: dead_letters})))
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
    node = min(topology.addresses)
    prefixes: Mapping[str, str] = {}
    with suppress(Unanswered):
        prefixes = yield from setting_of(BROKER, [str(node)], QUEUE_PREFIX, node)
    return (prefixes.get(str(node)) or "dlq.") + re.sub(r"[^A-Za-z0-9._-]", "_", group)


def _declare_dead_letters(
    topology: Topology, name: str, origins: Sequence[str], result: DeclaredQueue
) -> Steps[None]:
    enabled = {QUEUE_ENABLED: "true"}
    # Tracebacks are found by the time of their letter, so both need the brokers' clock.
    traceback_settings = {"message.timestamp.type": "LogAppendTime"}
    if not (yield from _create_if_missing(topology, name, origins, 1, enabled, result)):
        # The administrator who has created the topic may have kept its settings private.
        settings = (yield from config_values(TOPIC, [name], on_refusal=skip_refused)).get(name)
        if settings is not None:
            traceback_settings["retention.ms"] = settings["retention.ms"]
            if settings.get(QUEUE_ENABLED) != "true":
                result.changes.extend((yield from _set(TOPIC, name, enabled)))
    yield from _create_if_missing(
        topology, name + TRACEBACKS_SUFFIX, [*origins, name], 1, traceback_settings, result
    )
    # Topics that existed before have not inherited the key of an origin that the queue has gained since.
    result.warnings.extend((yield from lost_encryption(topology, origins, [name, name + TRACEBACKS_SUFFIX])))


def _create_if_missing(
    topology: Topology,
    name: str,
    origins: Sequence[str],
    partitions: int,
    settings: Mapping[str, str],
    result: DeclaredQueue,
) -> Steps[bool]:
    """Return whether the topic was missing."""
    (metadata,) = (yield from fetch_metadata([name], topology)).topics
    if metadata.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        with _needing("Describe, and Create if it is missing,", f"topic {name}"):
            check(metadata.error_code, name)
        return False
    with _needing("Create", f"topic {name}"):
        if (yield from ensure_lasting_topic(topology, name, origins, partitions, settings)):
            result.changes.append(f"create topic {name}")
    return True


def own_settings(group: str, node: int | None = None) -> Steps[dict[str, str]]:
    """Return the settings that somebody has given a group."""
    with _needing("DescribeConfigs", f"group {group}"):
        settings = yield from config_values(
            GROUP, [group], on_refusal=check, source=resolve.DYNAMIC_GROUP, node=node, timeout_ms=PROBE_MS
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
