"""The names of an application's topics, and the scripts that create them."""

import re
from collections.abc import Mapping
from typing import Final

from rafka.client.configs import alter_configs, check_as, config_values, setting_steps, skip_refused
from rafka.client.dead_letters.topics import NO_RETENTION_LIMIT, ensure_lasting_topic
from rafka.client.errors import ClientError
from rafka.client.jobs.records import EVENT_BYTES_MAX, Priority
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.protections import need_encrypted_outputs
from rafka.client.script import Steps
from rafka.client.share.finished_jobs import JOB_TOPIC_MARK
from rafka.core.config import sources
from rafka.core.config.resource_types import TOPIC
from rafka.core.tenant.names import prefix_of

DISPATCHER_SUFFIX: Final = "-jobs-dispatcher"
_NAME: Final = re.compile(r"[A-Za-z0-9][\w.-]{0,99}", re.ASCII)
_OWN_TIMES: Final = {"message.timestamp.type": "CreateTime"}
"""Tickets and look-ups rely on the timestamps that the writers choose."""
_LOG: Final = {**_OWN_TIMES, **JOB_TOPIC_MARK, "cleanup.policy": "delete"}
_TABLE: Final = {**_OWN_TIMES, "cleanup.policy": "compact", "segment.ms": str(86_400_000)}


def is_application_name(name: str) -> bool:
    """Return whether a name is valid. The cluster's operator sees a tenant's with its prefix."""
    return bool(_NAME.fullmatch(name.removeprefix(prefix_of(name))))


class JobTopics:
    """The topics and groups of one application. All begin with `NAME-jobs`. Raises ValueError."""

    def __init__(self, name: str) -> None:
        if not is_application_name(name):
            raise ValueError(
                f"the name {name!r:.60} may only have up to 100 letters, digits, '.', '_' and '-'"
            )
        self.queue = self.group = f"{name}-jobs"
        """The queue of normal priority, from which the other topics derive, and the workers' share group."""
        self.queues: Mapping[Priority, str] = {
            "high": f"{self.queue}-high",
            "normal": self.queue,
            "low": f"{self.queue}-low",
        }
        self.events = f"{self.queue}-events"
        self.states = f"{self.queue}-states"
        """The status of each job that has waited in the dispatcher, has run for a while, or has failed."""
        self.cancels = f"{self.queue}-cancels"
        """The ids of the cancelled jobs that may be in a queue. Every worker holds them all."""
        self.dispatcher = name + DISPATCHER_SUFFIX
        """The name of the stream application."""
        self.changelog = f"{self.dispatcher}-state-changelog"

    @property
    def settings(self) -> dict[str, dict[str, str]]:
        """The settings with which each topic is created."""
        return {
            **dict.fromkeys([self.queue, *self.queues.values()], _LOG),
            self.events: {**_LOG, "max.message.bytes": str(EVENT_BYTES_MAX + 1024)},
            self.states: _TABLE,
            self.cancels: _TABLE,
        }


def application_of_dispatcher(program: str) -> str | None:
    """Return the application whose dispatcher has a name, or None if it is not a dispatcher's."""
    name = program.removesuffix(DISPATCHER_SUFFIX)
    return name if name != program and is_application_name(name) else None


def is_job_queue(topic: str) -> bool:
    """Return whether a topic has the name of a queue. Its dispatcher writes it, but so may anybody else."""
    return topic.endswith(("-jobs", "-jobs-high", "-jobs-low"))


def declare_topics(topology: Topology, topics: JobTopics) -> Steps[None]:
    """Create the missing topics. Raises ClientError if one is unfit, or would hold encrypted jobs in plain text."""
    names = list(topics.settings)
    for name, settings in topics.settings.items():
        origins = [] if name == topics.queue else [topics.queue]
        yield from ensure_lasting_topic(topology, name, origins, 1, settings)
    yield from fetch_metadata(names, topology)
    for name, count in topology.counts([topics.events, topics.states]).items():
        if count != 1:
            raise ClientError(f"{name} has {count} partitions, and must have 1: give the jobs another name")
    yield from need_encrypted_outputs(topology, [topics.queue], names)


def adopt_topics(topics: JobTopics) -> Steps[None]:
    """Give the queues and the events a worker's settings, in case somebody else has created those topics.

    A first job from another client creates its topic with the broker's retention. Raises ClientError if a setting that
    somebody has chosen, or that this user may not change, could lose a job.
    """
    names = [*topics.queues.values(), topics.events]
    in_force = yield from config_values(TOPIC, names, on_refusal=skip_refused)
    chosen = yield from config_values(TOPIC, names, on_refusal=skip_refused, source=sources.DYNAMIC_TOPIC)
    for name, settings in in_force.items():
        wanted = NO_RETENTION_LIMIT | topics.settings[name]
        for key in ("cleanup.policy", *_OWN_TIMES):
            if chosen[name].get(key, wanted[key]) != wanted[key]:
                raise ClientError(
                    f"{name} could lose jobs: run `rafka topic config {name} --set {key}={wanted[key]}`"
                )
        # A topic with the mark was created for jobs, with all the retention that the cluster's policy allows.
        missing = {
            key: text for key, text in wanted.items() if key not in chosen[name] and settings.get(key) != text
        }
        if missing and not JOB_TOPIC_MARK.items() <= chosen[name].items():
            about = f"topic {name}, which must keep its jobs ({', '.join(map('='.join, missing.items()))})"
            yield from alter_configs({(TOPIC, name): setting_steps(missing)}, on_refusal=check_as(about))
