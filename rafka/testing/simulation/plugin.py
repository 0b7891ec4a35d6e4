"""The marker `rafka_simulate` and its fixture. A marked test is handed to a worker, fixtures and all."""

from __future__ import annotations

import inspect
import os
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from rafka.testing.simulation.cluster import SimulatedCluster

MARKER, FIXTURE = "rafka_simulate", "rafka_simulation"
UNITTEST_HOOKS = ("setUp", "tearDown", "asyncSetUp", "asyncTearDown")
"""unittest calls these methods from its own runner, which a simulated test does not use."""


def pytest_configure(config: pytest.Config) -> None:
    """Declare the marker."""
    options = "seeds=50, nodes=3, topics={}, settings={}, faults={}, faults_s=10, limit_s=600"
    text = "run an async test for many seeds on a simulated Kafka cluster, in virtual time and under faults"
    config.addinivalue_line("markers", f"{MARKER}({options}): {text}")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run each marked test before the ordinary tests with which it shares a fixture."""
    if simulated := {item for item in items if item.get_closest_marker(MARKER)}:
        from rafka.testing.simulation.ordering import before_shared_fixtures

        items[:] = before_shared_fixtures(items, simulated)


def pytest_collection_finish(session: pytest.Session) -> None:
    """Make each marked test run in a worker."""
    for item in session.items:
        if isinstance(item, pytest.Function) and item.get_closest_marker(MARKER):
            vars(item).update(setup=lambda: None, teardown=lambda: None, runtest=partial(_delegate, item))


@pytest.fixture
def rafka_simulation(request: pytest.FixtureRequest) -> SimulatedCluster:
    """The simulated cluster of a test that is marked `rafka_simulate`."""
    from rafka.testing.simulation.cluster import SimulatedCluster

    if not request.node.get_closest_marker(MARKER):
        pytest.fail(f"{FIXTURE} needs the marker @pytest.mark.{MARKER}", pytrace=False)
    return SimulatedCluster()


def _options_of(item: pytest.Item) -> dict[str, Any]:
    """Return the options of a test's markers. Its own win over those of its class and its module."""
    markers = reversed(list(item.iter_markers(MARKER)))
    return {name: value for marker in markers for name, value in marker.kwargs.items()}


def _is_overridden(test_class: type, method: str) -> bool:
    return any(
        method in vars(base) for base in test_class.__mro__ if not base.__module__.startswith("unittest")
    )


def _xfail_if_expected(item: pytest.Item, error_classes: tuple[str, ...]) -> None:
    """Apply the argument `raises` of the marker xfail. pytest cannot, since the exception was in another process."""
    from _pytest.skipping import evaluate_xfail_marks

    from rafka.testing.simulation.launch import full_name

    if (marker := evaluate_xfail_marks(item)) is None:
        return
    expected = marker.raises if isinstance(marker.raises, tuple) else (marker.raises,)
    if any(isinstance(raised, type) and full_name(raised) in error_classes for raised in expected):
        pytest.xfail(marker.reason)


def _delegate(item: pytest.Function) -> None:
    import unittest

    from rafka.testing.simulation.launch import PytestJob, pytest_command, verdict_of
    from rafka.testing.simulation.plan import plan_of

    if not inspect.iscoroutinefunction(item.obj):
        pytest.fail(f"{MARKER} needs a test that is an `async def` function", pytrace=False)
    if any(marker.args for marker in item.iter_markers(MARKER)):
        pytest.fail(f"{MARKER} takes options by name, such as seeds=100", pytrace=False)
    if isinstance(item.instance, unittest.TestCase) and (
        methods := [name for name in UNITTEST_HOOKS if _is_overridden(type(item.instance), name)]
    ):
        pytest.fail(f"{MARKER} cannot call {methods[0]} of unittest: use a pytest fixture", pytrace=False)
    started = item.config.invocation_params
    arguments = [str(argument) for argument in started.args]
    if item.config.pluginmanager.hasplugin("_cov"):
        arguments.append("--no-cov")  # each run measures by itself, and this process writes the report
    command = pytest_command(f"{os.path.relpath(item.path, started.dir)}::{item.nodeid.partition('::')[2]}")
    plan = plan_of(**_options_of(item))
    xdist_input = getattr(item.config, "workerinput", None)
    verdict = verdict_of(
        PytestJob(arguments, str(started.dir), str(item.path), item.nodeid, plan, command, xdist_input)
    )
    if verdict.skipped:
        pytest.skip(verdict.skipped)
    if verdict.failure:
        _xfail_if_expected(item, verdict.error_classes)
        pytest.fail(verdict.failure, pytrace=False)
    if verdict.xfailed:
        pytest.xfail(verdict.xfailed)
    faults = sum(len(outcome.decisions) for outcome in verdict.outcomes)
    virtual_s = sum(outcome.virtual_ns for outcome in verdict.outcomes) / 1e9
    summary = f"{len(verdict.outcomes)} seeds, {faults} faults, {virtual_s:.0f} virtual seconds"
    item.add_report_section("call", "simulation", summary)
