"""One cluster and its registry, as `plan`, `apply` and `export` see and change them."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import attrs

from rafka.cli.network import credentials, retry
from rafka.client.blocking import Admin
from rafka.client.drivers.system import ClientEntropy
from rafka.client.errors import ClientError, NotAuthorized
from rafka.client.network.network_client import NetworkClient
from rafka.client.script import Steps
from rafka.client.security.properties import USERNAME
from rafka.contents.actions import ContentsAction, ContentsPlan, ContentsProblem, TopicDeletion
from rafka.contents.observer import at_broker, observe_contents
from rafka.contents.performer import FailedAction, batches_of, perform_actions
from rafka.contents.planner import plan_contents
from rafka.contents.state import ObservedContents, WantedContents
from rafka.core.errors import RafkaError
from rafka.core.shape import evolve

if TYPE_CHECKING:
    from rafka.cli.contents.subjects import RegistrySubjects

NO_REGISTRY = "schemas need --registry URL, or RAFKA_REGISTRY"
FORBIDDEN = 403


def subjects_at(url: str | None, authority: str | None, wanted: WantedContents) -> "RegistrySubjects | None":
    """Return the registry, if there is one and the contents need it. Raises RafkaError."""
    if not (url and (wanted.schemas or "schema" in wanted.prefixes)):
        return None
    try:
        from rafka.cli.contents.subjects import RegistrySubjects
    except ModuleNotFoundError as error:
        from rafka.hosting.extras import missing_extra

        raise RafkaError(missing_extra(error, "schemas")) from error
    return RegistrySubjects(url, authority, wanted)


@attrs.define
class ContentsSession:
    """The methods raise RafkaError.

    new_passwords, new_secrets: the users and the mirrors whose secrets the first plan sets.
    """

    admin: Admin
    subjects: "RegistrySubjects | None"
    wanted: WantedContents
    prune: bool
    new_passwords: frozenset[str]
    new_secrets: frozenset[str] = frozenset()

    def observe(self) -> ObservedContents:
        """Return the contents of the cluster and of its registry."""
        found = self.admin.perform(
            lambda cluster: observe_contents(cluster, self.wanted), "reading the cluster"
        )
        if self.subjects is None:
            found = evolve(found, unreadable={**found.unreadable, "schema": NO_REGISTRY})
        own = credentials.current()
        return evolve(
            found,
            schemas={} if self.subjects is None else self.subjects.observe(),
            stale_passwords=self.new_passwords,
            stale_mirrors=self.new_secrets,
            login=own.properties.get(USERNAME) if own else None,
        )

    def checked(self, plan: ContentsPlan) -> ContentsPlan:
        """Return a plan in which what the cluster would refuse is a problem. A user who may only read learns less."""
        refused = [
            one
            for _, failed in self._perform(plan.actions, validate_only=True)
            for one in failed
            if not isinstance(one.error, NotAuthorized) and getattr(one.error, "status", 0) != FORBIDDEN
        ]
        left_out = {_identity(one.action) for one in refused}
        actions = [one for one in plan.actions if _identity(one) not in left_out]
        return ContentsPlan(actions, [*plan.problems, *map(_problem, refused)], plan.kept)

    def apply(self, observed: ObservedContents, report: Callable[[ContentsAction], None]) -> ContentsPlan:
        """Perform the plan, report each action that is done, and return those with the problems that remain.

        Pruning comes last, and only if all else is done. It takes only what the first plan has named.
        """
        first = plan = plan_contents(self.wanted, observed, prune=self.prune)
        self.new_passwords = self.new_secrets = frozenset()
        done: list[ContentsAction] = []
        failed: list[FailedAction] = []

        def perform(actions: Sequence[ContentsAction]) -> None:
            for batch, failures in self._perform(actions, validate_only=False):
                failed.extend(failures)
                refused = {_identity(one.action) for one in failures}
                for action in (one for one in batch if _identity(one) not in refused):
                    done.append(action)
                    report(action)
            self._await_brokers(observed.brokers, done)

        timer = retry.RetryTimer(retry.OUTAGE_S)
        while True:
            tried = {_identity(one) for one in (*done, *(one.action for one in failed))}
            waits = [one for one in plan.problems if one.is_temporary]
            if due := [one for one in plan.actions if not one.is_pruning and _identity(one) not in tried]:
                perform(due)
            elif failed or not waits or not timer.wait(f"{waits[0].kind} {waits[0].name}: {waits[0].reason}"):
                break
            plan = plan_contents(self.wanted, self.observe(), prune=self.prune)
        pruning = [one for one in first.actions if one.is_pruning]
        if pruning and not (failed or plan.problems):
            perform(pruning)
            pruning, plan = [], plan_contents(self.wanted, self.observe(), prune=self.prune)
        known = {_identity(one) for one in (*pruning, *(one.action for one in failed))}
        left = [one for one in plan.actions if _identity(one) not in known]
        problems = [ContentsProblem(one.kind, one.name, f"it still differs: {one.reason}") for one in left]
        return ContentsPlan(done, [*plan.problems, *map(_problem, failed), *problems], first.kept + pruning)

    def _perform(
        self, actions: Sequence[ContentsAction], *, validate_only: bool
    ) -> Iterator[tuple[Sequence[ContentsAction], list[FailedAction]]]:
        """Yield each batch with its failures. Each has the whole timeout, however long the plan is."""

        def failures(batch: Sequence[ContentsAction]) -> list[FailedAction]:
            return self.admin.perform(
                lambda cluster: perform_actions(cluster, batch, ClientEntropy(), validate_only=validate_only),
                "changing the cluster",
            )

        for batch in batches_of([one for one in actions if one.kind != "schema"]):
            yield batch, failures(batch)
        if self.subjects is not None and (batch := [one for one in actions if one.kind == "schema"]):
            yield batch, self.subjects.perform(batch, validate_only=validate_only)

    def _await_brokers(self, brokers: Sequence[int], done: Sequence[ContentsAction]) -> None:
        """Wait briefly until each broker that answers shows the changes, to clients and to the next plan."""
        changes = {_identity(one) for one in done if one.kind != "schema"}

        def lags(cluster: NetworkClient, node: int) -> Steps[bool]:
            with suppress(ClientError):
                seen = yield from at_broker(node, observe_contents(cluster, self.wanted))
                plan = plan_contents(self.wanted, seen, prune=self.prune)
                return not changes.isdisjoint(map(_identity, plan.actions))
            return False

        def is_behind(node: int) -> bool:
            with suppress(ClientError):
                return self.admin.perform(lambda cluster: lags(cluster, node), "reading a broker")
            return False

        timer = retry.RetryTimer(retry.at_most(retry.START_S))
        for node in brokers:
            while is_behind(node) and timer.wait(f"broker {node} does not have the changes yet"):
                pass


def _identity(action: ContentsAction) -> tuple[object, ...]:
    topic_id = action.edit.topic_id if isinstance(action.edit, TopicDeletion) else None
    return action.verb, action.kind, action.name, action.reason, topic_id


def _problem(failure: FailedAction) -> ContentsProblem:
    action = failure.action
    why = str(failure.error).removeprefix(f"{action.name or action.kind}: ")
    why = why.removeprefix(f"{action.kind} {action.name}: ")
    return ContentsProblem(
        action.kind, action.name, f"{action.reason}: {why}" if action.kind == "acl" else why
    )
