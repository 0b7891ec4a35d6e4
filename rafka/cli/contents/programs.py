"""Names the programs whose topics a plan would delete."""

from rafka.cli.contents.session import ContentsSession
from rafka.cli.lineage import known_lineage
from rafka.client.reports.deletion import harm_of_deleting
from rafka.contents.actions import TopicDeletion
from rafka.contents.planner import plan_contents
from rafka.contents.state import ObservedContents


def harm_of_plan(session: ContentsSession, observed: ObservedContents, bootstrap: str) -> list[str]:
    """Return how a session's plan would harm programs, or why that cannot be ruled out."""
    actions = plan_contents(session.wanted, observed, prune=session.prune).actions
    deleted = sorted(action.name for action in actions if isinstance(action.edit, TopicDeletion))
    return harm_of_deleting(known_lineage(bootstrap), deleted) if deleted else []
