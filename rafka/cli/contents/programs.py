"""Names the programs whose topics a plan would delete, and says if some could not be checked."""

from rafka.cli.contents.session import ContentsSession
from rafka.cli.lineage import known_lineage
from rafka.client.reports.lineage.graph import HIDDEN_PROGRAMS
from rafka.client.reports.lineage.text import usage_text
from rafka.contents.actions import PartitionGrowth, TopicDeletion
from rafka.contents.planner import plan_contents
from rafka.contents.state import ObservedContents
from rafka.operations.results.harm import ProgramHarms


def harm_of_plan(session: ContentsSession, observed: ObservedContents, bootstrap: str) -> ProgramHarms:
    """Return how a session's plan would harm programs."""
    actions = plan_contents(session.wanted, observed, prune=session.prune).actions
    deleted = {action.name for action in actions if isinstance(action.edit, TopicDeletion)}
    if not (deleted or any(isinstance(action.edit, PartitionGrowth) for action in actions)):
        return ProgramHarms([], [])
    graph = known_lineage(bootstrap)
    harms = [usage_text(graph, topic, f"the undeclared topic {topic}") for topic in sorted(deleted)]
    # A failed look-up counts as a harm here, since another attempt can make the check before anything is deleted.
    harms += [caveat for caveat in graph.caveats if caveat != HIDDEN_PROGRAMS]
    return ProgramHarms(list(filter(None, harms)), [HIDDEN_PROGRAMS] if graph.may_hide_programs else [])
