"""The steps of runs with the knob `mirror_work`, which judge the work of groups and not only their offsets.

A share group and a consumer group each write a result for every job. The share group rejects some jobs, which then
become dead letters. After each move of the writes, both groups finish their work in the surviving cluster, and every
job that this cluster has must have had its effect there (MR13).

An operator who resets or deletes a group wants its work done again. That begins a new *generation*, which the
results name, and older results no longer count for the jobs concerned.

The writer is the cluster that takes the writes, and the standby mirrors it. The operator's `insist` repeats a command
until it succeeds, and `wait` polls a function until it returns no reason to wait.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, TypeVar, cast

from rafka.admin.mirrors.consistent import may_lack_results, return_groups_to_point
from rafka.admin.mirrors.inventory import InventoriedGroup, group_progress
from rafka.client import make_producer
from rafka.client.group.requests import find_coordinator
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.script import Steps
from rafka.client.share.offsets import alter_start_offsets
from rafka.core.config.resource_types import GROUP
from rafka.core.errors import ErrorCode
from rafka.core.metadata.mirrors.model import MirrorFact
from rafka.core.metadata.mirrors.points import PointRange
from rafka.sim.mirrors import workers
from rafka.sim.mirrors.recovery_steps import RecoverySteps
from rafka.sim.mirrors.site import MIRROR, OperatedCluster
from rafka.sim.mirrors.steps import PATIENCE_MS, MirrorOperator
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.random_streams import RandomStream

T = TypeVar("T")
JOBS, RESULTS, LETTERS = (TopicPartition(topic, 0) for topic in ("jobs", "results", "dlq.workers"))
WORKERS, CONSUMERS = GROUPS = "workers", "consumers"
"""The share group and the consumer group."""
POINT_INTERVAL_MS: Final = 4000
"""Points are far enough apart that work is often done and copied after the last one."""
_POISON: Final = b"poison"
_SHARE_SETTINGS: Final = {
    "share.auto.offset.reset": "earliest",
    "errors.deadletterqueue.topic.name": LETTERS.topic,
    "errors.deadletterqueue.copy.record.enable": "true",
}


class WorkSteps:
    """Has an operator take the steps in `WORK_STEPS` of `knobs.py`. Each name is one of the methods."""

    def __init__(
        self, operator: MirrorOperator, recovery: RecoverySteps, ledger: Ledger, chance: RandomStream
    ) -> None:
        self._operator, self._recovery, self._ledger, self._chance = operator, recovery, ledger, chance
        self._submitted = 0
        self._generation = 0
        self._redo_in: dict[tuple[str, bytes], int] = {}
        """By group and job, the generation in which the job was last asked for again."""

    def begin(self) -> None:
        """Create the topics and the groups, before the mirrors exist."""
        writer = self._operator.writer
        for topic, configs in (
            (JOBS.topic, {}),
            (RESULTS.topic, {}),
            (LETTERS.topic, {"errors.deadletterqueue.group.enable": "true"}),
        ):
            create = partial(writer.admin, "create_topic", topic, configs=configs)
            self._operator.insist("creating a topic", create, ErrorCode.TOPIC_ALREADY_EXISTS)
        self._insist(partial(writer.admin, "alter_configs", WORKERS, _SHARE_SETTINGS, kind=GROUP))
        self._submit()
        self._finish()

    # ---- steps ---------------------------------------------------------------------------------------

    def consistent_failover(self) -> None:
        """Work on jobs that a consistent point has, and then go back to the newest point."""
        self._submit()
        self._operator.wait(self._lacks_jobs_in_point)
        self._finish()
        self._operator.linger()
        self._recovery.consistent_failover()
        self._check()

    def default_failover(self) -> None:
        """Work on jobs, perhaps behind a cut link, and fail over to the newest records with the point's offsets.

        The writes may move back before any job has been done again.
        """
        operator, world = self._operator, self._operator.writer.world
        standby = operator.standby
        self._submit()
        operator.wait(self._lacks_jobs_in_point)
        cut = world.links.cut(self._chance.one_of(world.sites.paths(operator.writer.name, standby.name), []))
        self._finish()
        operator.linger()
        if may_lack_results(self._insist(standby.status), ()):
            self._insist(lambda: standby.drive(return_groups_to_point(MIRROR), None, PATIENCE_MS))
        operator.fail_over_to_newest()
        world.links.heal(cut)
        operator.turn_round()
        if self._chance.happens(0.5):
            operator.promote()
        self._check()

    def redo(self) -> None:
        """Reset or delete each group at the writer, perhaps after a restart of either side, and promote."""
        operator = self._operator
        self._submit()
        self._finish()
        operator.wait(self._has_uncopied_progress)
        for cluster in self._chance.one_of([], [operator.standby], [operator.standby, operator.writer]):
            operator.restart(cluster)
        self._generation += 1
        for group_id in GROUPS:
            self._take_back(group_id)
        operator.linger()
        self.promote()

    def promote(self) -> None:
        """Move the writes while jobs are waiting."""
        self._submit()
        self._operator.promote()
        self._check()

    # ---- the groups ----------------------------------------------------------------------------------

    def _insist(self, command: Callable[[], T]) -> T:
        return cast("T", self._operator.insist("work", command))

    def _values(self, partition: TopicPartition) -> dict[int, bytes]:
        """Return what the writer has committed in a partition, by offset."""
        history = self._operator.history(self._operator.writer, partition)
        return {record.offset: record.value or b"" for record in history.visible()}

    def _progress(self, cluster: OperatedCluster) -> dict[str, InventoriedGroup]:
        return self._insist(partial(cluster.script, group_progress, GROUPS))

    def _produce(self, partition: TopicPartition, values: list[bytes]) -> None:
        user = partial(workers.produce, partition, values)
        self._insist(partial(self._operator.writer.run, make_producer, user))

    def _submit(self) -> None:
        numbers = range(self._submitted, self._submitted + self._chance.one_of(2, 5))
        self._submitted = numbers.stop
        kinds = (b"job", b"job", _POISON)
        self._produce(JOBS, [b"%s-%d" % (self._chance.one_of(*kinds), number) for number in numbers])

    def _write_results(self, group_id: str, jobs: list[bytes]) -> None:
        if jobs:
            self._produce(RESULTS, [b"%s %d %s" % (group_id.encode(), self._generation, job) for job in jobs])

    def _finish(self) -> None:
        """Let both groups work at the writer until they have passed all jobs."""
        writer = self._operator.writer
        self._insist(partial(writer.script, workers.heartbeat, WORKERS, JOBS.topic, workers.JOIN))
        self._operator.wait(self._work)
        self._insist(partial(writer.script, workers.heartbeat, WORKERS, JOBS.topic, workers.LEAVE))

    def _work(self) -> str:
        """Let each group take the jobs after its offset. Return "" if there were none. Raises ClientError."""
        writer, jobs = self._operator.writer, self._values(JOBS)
        end = max(jobs) + 1
        offsets = {name: group.offsets.get(JOBS, 0) for name, group in self._progress(writer).items()}
        behind = [group_id for group_id in GROUPS if offsets.get(group_id, 0) < end]
        if CONSUMERS in behind:
            start = offsets.get(CONSUMERS, 0)
            self._write_results(CONSUMERS, [job for offset, job in jobs.items() if offset >= start])
            writer.admin("alter_group_offsets", CONSUMERS, {JOBS: end})
        if WORKERS in behind:
            with writer.session() as script:
                acquired = script(lambda topology: workers.acquire(topology, WORKERS, JOBS))
                jobs = self._values(JOBS)
                taken = {offset: jobs[offset] for offset in acquired if offset in jobs}
                rejected = {offset for offset, job in taken.items() if job.startswith(_POISON)}
                self._write_results(WORKERS, [job for offset, job in taken.items() if offset not in rejected])
                script(lambda topology: workers.acknowledge(topology, WORKERS, JOBS, acquired, rejected))
        return f"the group {behind[0]} has not finished its jobs" if behind else ""

    def _take_back(self, group_id: str) -> None:
        """Reset a group at the writer to an earlier job, or delete it, so that it starts from the first."""
        writer, jobs = self._operator.writer, self._values(JOBS)
        start = self._chance.one_of(*jobs)
        if self._chance.happens(0.5):
            start = 0
            delete = partial(writer.admin, "delete_group", group_id)
            self._operator.insist("deleting a group", delete, ErrorCode.GROUP_ID_NOT_FOUND)
        elif group_id == WORKERS:
            self._insist(partial(writer.script, _reset_workers, start))
        else:
            self._insist(partial(writer.admin, "alter_group_offsets", group_id, {JOBS: start}))
        self._redo_in |= {
            (group_id, job): self._generation for offset, job in jobs.items() if offset >= start
        }

    def _lacks_jobs_in_point(self) -> str:
        status = self._operator.standby.status()
        progress = status.followed_by_place.get(JOBS)
        point = None if progress is None else progress.facts.get(MirrorFact.POINT)
        has_jobs = (
            status.point_ms >= 0 and point is not None and PointRange(*point).end > max(self._values(JOBS))
        )
        return "" if has_jobs else f"no consistent point has the jobs: {status.point_problem}"

    def _has_uncopied_progress(self) -> str:
        """Return a reason to wait until the standby's offsets are copies. Offsets of its own would not go back."""
        copies, end = self._progress(self._operator.standby), max(self._values(JOBS)) + 1
        for group_id in GROUPS:
            copy = copies.get(group_id)
            if copy is None or JOBS not in copy.placed or copy.offsets[JOBS] < end:
                return f"MR11: the group {group_id} does not follow"
        return ""

    # ---- the judge -----------------------------------------------------------------------------------

    def _check(self) -> None:
        """Finish the work at the writer, and check that each of its jobs has had its effect there."""
        self._finish()
        results = [result.split() for result in self._values(RESULTS).values()]
        done_in = {(group_id.decode(), job): int(generation) for group_id, generation, job in results}
        letters = set(self._values(LETTERS).values())
        for job in self._values(JOBS).values():
            for group_id in GROUPS:
                self._ledger.count("MR13")
                is_done = done_in.get((group_id, job), -1) >= self._redo_in.get((group_id, job), 0)
                if not is_done and not (group_id == WORKERS and job in letters):
                    where = self._operator.writer.name
                    raise Violation("MR13", f"the {group_id} have skipped {job.decode()} in the {where}")


def _reset_workers(topology: Topology, offset: int) -> Steps[None]:
    coordinator = yield from find_coordinator(topology, WORKERS)
    yield from alter_start_offsets(coordinator, WORKERS, [(JOBS, offset)])
