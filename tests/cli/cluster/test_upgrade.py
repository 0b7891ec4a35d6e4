"""What `rafka upgrade --wait` says while a node restarts."""

import json

import pytest

from rafka.balance.nodes.upgrade import UpgradeFacts
from rafka.cli.cluster import upgrade
from rafka.core.metadata.features import RELEASE
from tests.balance.nodes.test_planner import facts, partition
from tests.cli.command import in_process

OLD = RELEASE - 1
WITHOUT_2 = facts(partition(in_sync=(1, 3)), up=(1, 3), silent=(2,))


def named(monkeypatch, command, wait_s, *observations):
    """Return the node that the command names. The last observation repeats."""
    left = list(observations)
    monkeypatch.setattr(upgrade, "persist", lambda *_: left.pop(0) if len(left) > 1 else left[0])
    done = in_process("upgrade", command, "--wait", wait_s, "--json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)["node"]


@pytest.mark.parametrize(
    ("command", "before", "after"), [("check", OLD, RELEASE), ("rollback", RELEASE, OLD)]
)
def test_a_node_that_is_starting_is_not_named_again(monkeypatch, command, before, after):
    starting = UpgradeFacts(WITHOUT_2, {1: before, 2: before, 3: before}, OLD)
    started = UpgradeFacts(facts(), {1: before, 2: after, 3: before}, OLD)
    assert named(monkeypatch, command, 60, starting, started) == 3


def test_a_node_that_stays_down_is_named_when_the_time_is_up(monkeypatch):
    assert named(monkeypatch, "check", 0.2, UpgradeFacts(WITHOUT_2, {1: OLD, 2: OLD, 3: OLD}, OLD)) == 2
