"""A topology: the value that an application is run from."""

import attrs

from rafka.streams.dsl.compiler import compile_plan
from rafka.streams.operators.operation import Operation
from rafka.streams.plan import TopologyPlan


@attrs.frozen(eq=False)
class StreamTopology:
    """All steps that lead to some ends. It holds no state. `first + second` has the ends of both."""

    ends: tuple[Operation, ...]

    def __attrs_post_init__(self) -> None:
        self.plan("app")  # a mistake is raised on the line that makes it

    def __add__(self, other: "StreamTopology") -> "StreamTopology":
        given: object = other
        return StreamTopology(self.ends + given.ends) if isinstance(given, StreamTopology) else NotImplemented

    def plan(self, application: str) -> TopologyPlan:
        """Return the subtopologies, topics and stores, with the internal topics named for an application."""
        return compile_plan(self.ends, application)
