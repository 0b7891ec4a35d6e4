"""Optional parts register themselves, and the rest of a node does not know them."""

import ast
import inspect
import re
import sys
from importlib import import_module
from typing import get_args

import pytest

from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.api_rules import API_KEYS, Family
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Disconnected, Terminated
from rafka.core.node.hooks import Hooks
from rafka.core.node.services import SERVICES, ServiceRow, VisibleServices
from tests.core.node.world import World
from tools.source_tree import ROOT

NODE = ROOT / "rafka/core/node"
ROOT_FILES = ("node", "routes", "log_events", "partition_events", "metadata_publisher", "shutdown", "context")
PARTS = (
    "produces fetches queries fast_path control router stages shutdown events publisher coordinators replicas"
)


class Toy:
    """A whole service: it refuses to list groups, and notes what it hears."""

    def __init__(self, node):
        self.out, self.heard = node.out, []

    def take(self, request, _client, _now):
        response = ListGroupsResponse(error_code=ErrorCode.POLICY_VIOLATION)
        self.out.effects.append(Reply(request.conn, request.correlation, response))
        return True

    def on_begin(self, _now):
        self.heard.append("begin")

    def on_disconnected(self, conn, _now):
        self.heard.append(conn)

    def on_end(self, _now):
        self.heard.append("end")


@pytest.mark.parametrize("condition", ["if_set", "if_changed", "if_connected", "if_asked"])
def test_a_service_needs_a_file_and_a_row(monkeypatch, condition):
    monkeypatch.setitem(sys.modules, "rafka.core.node.toy", sys.modules[__name__])
    row = ServiceRow("toy:Toy", checks=("ListGroups",), **{condition: lambda *_: True})
    monkeypatch.setitem(SERVICES, "toy", row)
    world = World()
    assert (world.node.context.services["toy"] is None) == (condition in ("if_connected", "if_asked"))
    client = world.connect()
    assert client.ask(ListGroupsRequest()).error_code == ErrorCode.POLICY_VIOLATION
    world.node.handle(Disconnected(client.conn, "closed"), world.now)
    world.node.handle(Terminated("SIGTERM"), world.now)
    assert world.node.context.services["toy"].heard == ["begin", client.conn, "end"]


@pytest.mark.pure  # a compiled class has no annotations
@pytest.mark.parametrize("name", SERVICES)
def test_a_row_can_be_built_and_fits_its_class(name):
    row = SERVICES[name]
    is_used = any(name in other.uses for other in SERVICES.values())
    assert row.if_set or row.if_changed or row.if_connected or row.if_asked or row.families or is_used
    assert set(row.checks) <= API_KEYS.keys()
    assert row.checks or not row.if_asked
    module, _, class_name = row.path.partition(":")
    kind = getattr(import_module(f"rafka.core.node.{module}"), class_name)
    assert hasattr(kind, "take") or not row.checks
    assert hasattr(kind, "handle") or not row.families
    for hook in (one for one in dir(kind) if one.startswith("on_")):
        arguments = get_args(get_args(Hooks.__annotations__[hook])[0])[0]
        inspect.signature(getattr(kind, hook)).bind("self", *arguments)


@pytest.mark.parametrize("family", [Family.GROUP, Family.LAG])
def test_a_row_cannot_take_the_requests_of_another_part(monkeypatch, family):
    monkeypatch.setitem(SERVICES, "toy", ServiceRow("toy:Toy", families=(family,)))
    with pytest.raises(AssertionError, match=f"{family.name} has two handlers"):
        World()


def test_a_visible_service_has_the_type_that_its_row_builds():
    declared = {name: one.__forward_arg__ for name, one in VisibleServices.__annotations__.items()}
    assert declared == {name: f"{SERVICES[name].path.partition(':')[2]} | None" for name in declared}


def test_a_node_without_optional_parts_calls_no_hook():
    hooks = World(log_scrub_interval_ms="0").node.hooks
    assert [name for name in dir(hooks) if name.startswith("on_") and getattr(hooks, name)] == []


def test_a_misspelt_hook_is_an_error():
    class Misspelt:
        def on_start(self, now): ...

    with pytest.raises(AssertionError, match="on_start is no hook"):
        Hooks().collect({"misspelt": Misspelt()}, lambda _name, method: method)


@pytest.mark.parametrize("name", ROOT_FILES)
def test_the_node_and_its_events_name_no_service(name):
    text = (NODE / f"{name}.py").read_text("utf-8")
    assert re.findall(r"(?i)receipt|(?<![a-z])lag|share(?!d)|tenant|quota|audit", text) == []


def wirings(source):
    """The assignments that give one part of a node another part, or a method."""
    return [
        ast.unparse(target)
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Assign) and not isinstance(node.value, ast.Constant)
        for target in node.targets
        if isinstance(target, ast.Attribute)
        and ast.unparse(target.value).rpartition(".")[2].lstrip("_") in PARTS.split()
    ]


def test_no_part_is_wired_into_another_after_its_construction():
    assert wirings("self._produces.serve = self.serve") == ["self._produces.serve"]
    found = [one for path in sorted(NODE.rglob("*.py")) for one in wirings(path.read_text("utf-8"))]
    assert found == ["self.router.stages.now"]  # the time of the turn
