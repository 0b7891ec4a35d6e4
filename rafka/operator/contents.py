"""One pass over the topics, users and mirrors of a cluster, by the planner and the performer of `rafka apply`.

A resource owns all of what it declares, so undeclared settings, ACLs and quotas are pruned. A whole topic, user or
mirror goes only if its resource has the annotation for that.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from typing import TypeAlias

import attrs

from rafka.client.errors import ClientError, is_retriable
from rafka.client.mirrors.status import MirrorStatus, describe_mirrors
from rafka.client.network.network_client import NetworkClient
from rafka.client.script import Steps
from rafka.contents.actions import ContentsAction
from rafka.contents.observer import observe_contents
from rafka.contents.performer import perform_actions
from rafka.contents.planner import plan_contents
from rafka.contents.state import ContentKind, WantedContents
from rafka.core.config.topic import MIRRORING
from rafka.core.machine import Entropy
from rafka.core.shape import evolve, value
from rafka.formats.settings.errors import SettingError
from rafka.operator.api import ApiFailure, NamespaceApi, at
from rafka.operator.cluster import ManagedCluster, client_settings
from rafka.operator.declarations import CONTENT_KINDS, Declaration, declare, name_in_cluster
from rafka.operator.nodes import once
from rafka.operator.resources import (
    CLUSTER_LABEL,
    DELETE,
    PAUSE,
    Obstacle,
    StatusReason,
    is_marked,
    reason_of,
    status_of,
)
from rafka.operator.steps import ApiObject, ClusterScript, OperatorSteps, TaskNote

_Subject: TypeAlias = tuple[ContentKind, str]
_UNREACHED = "the mirror has not caught up with its settings yet"
BATCH = 200
"""The resources of one plan, which bounds the memory that it needs."""


@value
class ContentsOutcome:
    """troubles: by the kind and name of a declaration; without one it is in line.

    halts: why a mirror that is in line does not copy.
    """

    done: Sequence[ContentsAction]
    troubles: Mapping[_Subject, tuple[StatusReason, str]]
    halts: Mapping[_Subject, str]


@attrs.define
class ContentsPass:
    """is_settled: after `run`, whether no resource waits for anything."""

    api: NamespaceApi
    cluster: ManagedCluster
    entropy: Entropy
    is_settled: bool = True

    def run(self, *, is_whole: bool) -> OperatorSteps[None]:
        """Apply the resources that are new, changed or waiting; if `is_whole`, all. Raises ApiFailure."""
        for kind in CONTENT_KINDS:
            resources = yield from self.api.read_all(kind, f"{CLUSTER_LABEL}={self.cluster.name}")
            resources.sort(key=_seniority)
            first = {name_in_cluster(one): one for one in reversed(resources)}
            passed = ("Deleted", "Paused") if is_whole else ("Deleted", "Paused", "Ready", "Invalid")
            due = [one for one in resources if reason_of(one) not in passed]
            due.sort(key=lambda one: reason_of(one) == "Ready")
            for start in range(0, len(due), BATCH):
                declared = []
                for one in due[start : start + BATCH]:
                    declared.append((yield from self._declare(one, first[name_in_cluster(one)])))  # noqa: PERF401
                yield from self._apply([one for one in declared if one is not None])

    def _declare(self, resource: ApiObject, owner: ApiObject) -> OperatorSteps[Declaration | None]:
        """Return what a resource wants, or write into its status why it can have nothing."""
        try:
            if is_marked(resource, PAUSE):
                yield from self._report(resource, "Paused", f"the annotation {PAUSE} is set")
            elif owner is not resource:
                other = f"{owner['kind']} {owner['metadata']['name']}"
                yield from self._report(
                    resource, "Invalid", f"the {other} declares {name_in_cluster(owner)} already"
                )
            else:
                return (yield from declare(self.api, self.cluster, resource, self.entropy))
        except SettingError as error:
            yield from self._report(resource, "Invalid", str(error))
        except (Obstacle, ApiFailure) as error:
            yield from self._report(resource, "Waiting", str(error))
        return None

    def _apply(self, declared: Sequence[Declaration]) -> OperatorSteps[None]:
        if not declared:
            return
        try:
            settings = yield from client_settings(self.api, self.cluster)
            outcome = yield ClusterScript(settings, partial(_converged, declared), "applying the resources")
        except Obstacle as error:
            outcome = error
        if not isinstance(outcome, ContentsOutcome):
            self.is_settled = False
            for one in declared:  # an outage is the cluster's news, and not that of each of its topics
                if reason_of(one.resource) != "Ready":
                    why = f"the cluster {self.cluster.name} does not answer: {outcome}"
                    yield from self._report(one.resource, "Waiting", why)
            return
        for action in outcome.done:
            what = f"{action.verb} {action.kind} {action.name}"
            yield TaskNote(": ".join(filter(None, (self.cluster.name, what, action.reason))))
        for one in declared:
            if trouble := outcome.troubles.get((one.kind, one.name)):
                yield from self._report(one.resource, *trouble)
            elif is_marked(one.resource, DELETE):
                yield from self._report(
                    one.resource, "Deleted", f"the {one.kind} is gone; delete this resource"
                )
            else:
                versions = {"secretVersions": one.secret_versions} if one.kind == "mirror" else {}
                halt = outcome.halts.get((one.kind, one.name))
                message = halt or f"the {one.kind} is as declared"
                yield from self._report(one.resource, "Waiting" if halt else "Ready", message, **versions)

    def _report(
        self, resource: ApiObject, reason: StatusReason, message: str, **fields: str
    ) -> OperatorSteps[None]:
        self.is_settled &= reason not in ("Waiting", "Refused")
        yield from self.api.write_status(resource, status_of(resource, reason, message, **fields))


def _seniority(resource: ApiObject) -> tuple[str, bool, str]:
    """Of two resources for one thing the older counts. Times are in seconds, so within one it is the one at work."""
    (ready,) = at(resource, "status", "conditions") or [{"reason": "Invalid"}]
    return (
        resource["metadata"]["creationTimestamp"],
        ready["reason"] == "Invalid",
        resource["metadata"]["name"],
    )


def _converged(
    declared: Sequence[Declaration], client: NetworkClient
) -> Steps[ContentsOutcome | ClientError]:
    return once(converge(declared, client))


def converge(declared: Sequence[Declaration], client: NetworkClient) -> Steps[ContentsOutcome]:
    """Plan and perform. As in `rafka apply`, pruning comes last, and spares a resource for which anything failed."""
    owners = {subject: (one.kind, one.name) for one in declared for subject in one.subjects}
    wanted = _sum([one.wanted for one in declared])
    renewed = frozenset(one.name for one in declared if one.has_new_secrets)
    observed = yield from observe_contents(client, wanted)
    plan = plan_contents(wanted, evolve(observed, stale_mirrors=renewed), prune=True)
    troubles: dict[_Subject, tuple[StatusReason, str]] = {}
    for problem in plan.problems:
        whose = [owners[problem.kind, problem.name]] if problem.name else owners.values()
        troubles |= dict.fromkeys(whose, ("Waiting" if problem.is_temporary else "Refused", problem.reason))
    for one in declared:
        if is_marked(one.resource, DELETE) and (kept := observed.topics.get(one.name)) and kept.is_mirrored:
            troubles[one.kind, one.name] = "Refused", "the topic follows a mirror: promote it first"
    # A deletion's prefix also covers longer names, which no resource has asked for.
    actions = [one for one in plan.actions if (one.kind, one.name) in owners]
    done: list[ContentsAction] = []
    for is_pruning in (False, True):
        due = [one for one in actions if one.is_pruning == is_pruning]
        due = [one for one in due if not (is_pruning and owners[one.kind, one.name] in troubles)]
        failures = yield from perform_actions(client, due, client.entropy)
        for failure in failures:
            is_passing = isinstance(failure.error, ClientError) and is_retriable(failure.error)
            owner = owners[failure.action.kind, failure.action.name]
            troubles[owner] = "Waiting" if is_passing else "Refused", str(failure.error)
        failed = [one.action for one in failures]
        done += [one for one in due if one not in failed]
    mirrors = (yield from describe_mirrors(client.topology)) if wanted.mirrors else []
    halts: dict[_Subject, str] = {("mirror", one.name): halt for one in mirrors if (halt := _halt(one))}
    halts |= {("mirror", one.name): _UNREACHED for one in done if one.kind == "mirror"}  # not tried yet
    return ContentsOutcome(done, troubles, halts)


def _halt(mirror: MirrorStatus) -> str | None:
    if mirror.state != MIRRORING:
        return None
    return next(iter(mirror.problems), _UNREACHED if mirror.synced_revision < mirror.revision else None)


def _sum(parts: Sequence[WantedContents]) -> WantedContents:
    prefixes = defaultdict[ContentKind, tuple[str, ...]](tuple)
    for kind, names in (pair for part in parts for pair in part.prefixes.items()):
        prefixes[kind] += names
    return WantedContents(
        topics={name: one for part in parts for name, one in part.topics.items()},
        users={name: one for part in parts for name, one in part.users.items()},
        acls=frozenset(one for part in parts for one in part.acls),
        quotas={name: one for part in parts for name, one in part.quotas.items()},
        mirrors={name: one for part in parts for name, one in part.mirrors.items()},
        prefixes=dict(prefixes),
    )
