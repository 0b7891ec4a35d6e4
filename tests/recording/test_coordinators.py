"""A snapshot of a node that serves transactions or modern groups can be written and loaded at any time."""

import pytest

from rafka.core.node.node import Node
from rafka.core.recording.frozen import FreezeError, freeze, thaw
from rafka.sim.profile import profile_of
from rafka.sim.run import run


@pytest.mark.long_cases("protocol")
@pytest.mark.parametrize("profile", ["transactions", "consumer-groups", "share", "streams", "protocol"])
def test_snapshots_load(profile, monkeypatch):
    drain, turns, loaded, refusals = Node.drain, [], [], set()

    def drain_and_snapshot(node):
        effects = drain(node)
        turns.append(None)
        if len(turns) % 40 == 0:
            try:
                loaded.append(type(thaw(freeze(node, node.entropy), node.entropy)))
            except FreezeError as error:
                refusals.add(str(error))
        return effects

    monkeypatch.setattr(Node, "drain", drain_and_snapshot)
    assert run(2, profile_of(profile), time_ms=1000, only=()).violation == ""
    assert refusals <= {"a script is under way"}
    assert loaded.count(Node) > 2
