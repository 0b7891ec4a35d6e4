"""The pytest plugin: fixtures for brokers and clusters. The broker is imported when a fixture is first used."""

from __future__ import annotations

import sys
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING, Any

import pytest

from rafka import testing
from rafka.compiled import FINDER
from rafka.testing import log

if TYPE_CHECKING:
    from rafka.testing.deployment import Deployment

pytest_plugins = ["rafka.testing.simulation.plugin"]
SHARED = ("rafka_broker_of_session", "rafka_cluster_of_session")


class _PlainFinder:
    """Imports Rafka's modules ahead of pytest's import hook.

    pytest rewrites the assertions of every module in a distribution that has a plugin. It would parse and compile
    the whole broker again instead of loading the bytecode that pip has installed.
    """

    def find_spec(self, name: str, path: Sequence[str] | None, _target: object = None) -> ModuleSpec | None:
        if not name.startswith("rafka."):
            return None
        return FINDER.find_spec(name) or PathFinder.find_spec(name, path)


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Exempt Rafka from assertion rewriting, before a conftest.py can import it."""
    finder = _PlainFinder()
    sys.meta_path.insert(0, finder)
    early_config.add_cleanup(lambda: sys.meta_path.remove(finder) if finder in sys.meta_path else None)


@pytest.hookimpl(trylast=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Let the shared fixtures work with a `rafka_settings` of any scope.

    A session fixture cannot depend on a narrower one. A test with such settings gets a function-scoped stand-in,
    which takes its broker from a pool. pytest has no public way to choose a fixture for one test.
    """
    for name in SHARED:
        if name in metafunc.fixturenames:
            definitions = metafunc._arg2fixturedefs  # noqa: SLF001
            settings = definitions.get("rafka_settings")
            if settings and settings[-1].scope != "session":
                manager = metafunc.definition.session._fixturemanager  # noqa: SLF001
                stand_in = manager.getfixturedefs(f"_{name}", metafunc.definition) or ()
                if "_rafka_pool" not in metafunc.fixturenames:
                    metafunc.fixturenames.append("_rafka_pool")
                definitions[name] = (*stand_in, *definitions[name][1:])


def pytest_runtest_logstart() -> None:
    """Begin a test without the log output of earlier ones."""
    log.RECENT.clear()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport() -> Generator[None, Any, None]:
    """Show the brokers' log output with a failed test."""
    report = (yield).get_result()
    if report.failed and (text := log.recent_text()):
        report.sections.append((f"Rafka's log {report.when}", text))


class _Pool:
    """The brokers and clusters of a session, one for each set of settings."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._running: dict[tuple[object, str], Deployment] = {}

    def get(self, make: Callable[..., Deployment], settings: dict[str, object] | None) -> Deployment:
        key = make, repr(sorted((settings or {}).items()))
        if key not in self._running:
            self._running[key] = self._stack.enter_context(make(settings=settings))
        return self._running[key]


@pytest.fixture(scope="session")
def rafka_settings() -> dict[str, object]:
    """Broker settings by Kafka's names, for the other Rafka fixtures. Override it, in any scope."""
    return {}


@pytest.fixture
def rafka_broker(rafka_settings: dict[str, object]) -> Iterator[testing.Broker]:
    """A new, empty broker for one test."""
    with testing.broker(settings=rafka_settings) as running:
        yield running


@pytest.fixture
def rafka_cluster(rafka_settings: dict[str, object]) -> Iterator[testing.Cluster]:
    """A new, empty cluster of three nodes for one test."""
    with testing.cluster(settings=rafka_settings) as running:
        yield running


@pytest.fixture(scope="session")
def rafka_broker_of_session(rafka_settings: dict[str, object]) -> Iterator[testing.Broker]:
    """A broker that tests share for the whole session."""
    with testing.broker(settings=rafka_settings) as running:
        yield running


@pytest.fixture(scope="session")
def rafka_cluster_of_session(rafka_settings: dict[str, object]) -> Iterator[testing.Cluster]:
    """A cluster of three nodes that tests share for the whole session."""
    with testing.cluster(settings=rafka_settings) as running:
        yield running


@pytest.fixture
def _rafka_broker_of_session(rafka_settings: dict[str, object], _rafka_pool: _Pool) -> Deployment:
    return _rafka_pool.get(testing.broker, rafka_settings)


@pytest.fixture
def _rafka_cluster_of_session(rafka_settings: dict[str, object], _rafka_pool: _Pool) -> Deployment:
    return _rafka_pool.get(testing.cluster, rafka_settings)


@pytest.fixture(scope="session")
def _rafka_pool() -> Iterator[_Pool]:
    with ExitStack() as stack:
        yield _Pool(stack)
