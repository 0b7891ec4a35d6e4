"""Describes an instance of an application as a lineage record."""

from rafka.client.reports.lineage.record import APPLICATION, ProgramRecord
from rafka.streams.plan import TopologyPlan
from rafka.streams.runtime.status import InstanceStatus


def application_record(
    plan: TopologyPlan, status: InstanceStatus, failure: BaseException | None
) -> ProgramRecord:
    """Return an application's record. `failure` is the error that has stopped the instance, if any."""
    state: str = status.state
    if failure is not None:
        state = "failed"
    elif status.trouble:
        state = "waiting"
    elif state == "waiting":  # nothing is wrong, the instance is joining its group
        state = "starting"
    parts = plan.subtopologies
    inputs = {topic for part in parts for topic in part.source_topics} | plan.global_tables.keys()
    dead_letters = {
        intake.dead_letters for part in parts for intake in part.dead_letters.values() if intake.dead_letters
    }
    internal = {store.changelog_topic for store in plan.stores.values()}
    internal |= {source.topic for part in parts for source in part.repartition_sources}
    outputs = {topic for part in parts for topic in part.sink_topics} - dead_letters
    return ProgramRecord(
        kind=APPLICATION,
        state=state,
        inputs=tuple(sorted(inputs)),
        outputs=tuple(sorted(outputs)),
        internal=tuple(sorted(internal)),
        dead_letters=tuple(sorted(dead_letters)),
        error=status.trouble if failure is None else str(failure),
    )
