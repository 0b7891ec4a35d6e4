"""Runs the broker of the previous release inside today's simulator, to test upgrades.

Its source comes from the git history, and is imported under another package name. Only `core.types` is shared, so
nothing of today's broker can stand in for it. A broker takes events and returns effects (I/O requests); both are
copied between the two releases' classes of the same name.
"""

import re
import subprocess
import sys
import tarfile
from collections.abc import Collection, Sequence
from functools import cache
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from io import BytesIO
from pathlib import Path
from types import ModuleType
from typing import Any, Final

import rafka
from rafka.core import effects, types
from rafka.core.config.settings import Settings
from rafka.core.effects import Effect
from rafka.core.errors import RafkaError
from rafka.core.events import Event, Listed
from rafka.core.machine import Entropy
from rafka.core.metadata.features import PREVIOUS_COMMIT
from rafka.core.node.node import NodeIdentity
from rafka.core.node.quorum.config import QuorumConfig
from rafka.core.types import MonoNs, Now

_PACKAGE: Final = "rafka_previous"
"""The name under which the release is imported."""
_TOP_LEVEL: Final = {
    "__init__.py": b"",
    "speedups.py": b"MODULE = None\nBUILD = 'pure'\nhot = has_c_twin = lambda definition: definition",
}
"""Replaces the modules that would load today's compiled code, so that a release runs its own Python."""
_OWN_MODULE: Final = re.compile(rb'(from |import_module\(f")rafka\b')


def missing_history() -> str | None:
    """Return why the previous release cannot be loaded; None if it can."""
    try:
        _sources()
    except RafkaError as error:
        return str(error)
    return None


@cache
def _sources() -> dict[str, bytes]:
    """Return the release's Python files, by their paths below the package. Raises RafkaError."""
    root = Path(rafka.__path__[0]).parent
    command = ["git", "archive", f"{PREVIOUS_COMMIT}:rafka", "core", "net", "sim"]
    try:
        archive = subprocess.run(command, cwd=root, capture_output=True, check=True).stdout  # noqa: S603 – constants
    except (OSError, subprocess.CalledProcessError) as error:
        raise RafkaError(
            f"upgrades need git, and a clone of Rafka that has the commit {PREVIOUS_COMMIT}"
        ) from error
    with tarfile.open(fileobj=BytesIO(archive)) as files:
        members = {member.name: files.extractfile(member) for member in files if member.name.endswith(".py")}
        return _TOP_LEVEL | {name: file.read() for name, file in members.items() if file}


class _ReleaseImporter(MetaPathFinder, Loader):
    """Imports the release's modules from `_sources`."""

    def find_spec(
        self, fullname: str, _path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        package, *parts = fullname.split(".")
        if package != _PACKAGE:
            return None
        for file in ("/".join([*parts, "__init__.py"]), "/".join(parts) + ".py"):
            if file in _sources():
                return ModuleSpec(fullname, self, origin=file, is_package=file.endswith("__init__.py"))
        return None

    def exec_module(self, module: ModuleType) -> None:
        assert module.__spec__ is not None
        file = str(module.__spec__.origin)
        source = _OWN_MODULE.sub(rb"\1" + _PACKAGE.encode(), _sources()[file])
        exec(compile(source, f"{_PACKAGE}/{file}", "exec"), vars(module))  # noqa: S102 – this project's own history


@cache
def _released(module: str) -> Any:
    """Return a module of the release."""
    if _PACKAGE not in sys.modules:
        sys.meta_path.insert(0, _ReleaseImporter())
        sys.modules[f"{_PACKAGE}.core.types"] = types
    return import_module(f"{_PACKAGE}.{module}")


def _as_released(original: object, module: str) -> Any:
    """Return a copy in the release's class, without the fields that are newer."""
    released_class = getattr(_released(module), type(original).__name__)
    names = [name for name in released_class.__match_args__ if hasattr(original, name)]
    return released_class(**{name: getattr(original, name) for name in names})


def _as_current(effect: Any) -> Any:
    """Return a copy of a release's effect in today's class."""
    fields = {name: getattr(effect, name) for name in effect.__match_args__}
    return getattr(effects, type(effect).__name__)(**fields)


def _settings_of(settings: Settings, beyond: Collection[str]) -> Any:
    """Return the settings that the release knows. `beyond` names those whose values are outside their valid ranges."""
    definitions = _released("core.config.broker").BROKER_SETTINGS
    pairs = {name: text for name, text in settings.revealed().items() if name in definitions}
    valid = {name: text for name, text in pairs.items() if name not in beyond}
    parsed = _released("core.config.settings").Settings.from_pairs(valid)
    return _released("sim.world.broker").beyond_bounds(parsed, pairs)


def _quorum_of(settings: Any, identity: NodeIdentity, today: QuorumConfig) -> Any:
    bootstrap, voters = _released("core.node.quorum.bootstrap"), _released("core.raft.voters")
    config = bootstrap.quorum_config_of(
        settings, identity.cluster_id, identity.node_id, identity.directory_id
    )
    first_voters = [
        voters.Voter(
            voters.ReplicaKey(voter.key.id, voter.key.directory_id),
            tuple(_as_released(endpoint, "core.raft.voters") for endpoint in voter.endpoints),
        )
        for voter in today.voters.voters.values()
    ]
    return _released("core.shape").evolve(config, voters=voters.VoterSet(first_voters))


class ReleasedBroker:
    """A broker of the previous release, with that release's checks of its invariants. `core` is its node."""

    def __init__(
        self,
        settings: Settings,
        beyond: Collection[str],
        identity: NodeIdentity,
        entropy: Entropy,
        quorum: QuorumConfig | None,
    ) -> None:
        released_settings = _settings_of(settings, beyond)
        assembly = _released("net.assembly")
        self.core = _released("core.node.node").Node(
            released_settings,
            _as_released(identity, "core.node.node"),
            entropy,
            _released("net.compression").Compression(),
            None if quorum is None else _quorum_of(released_settings, identity, quorum),
        )
        self._server = _released("sim.world.broker").CheckedBroker(
            self.core,
            assembly.protocol_of(self.core.served),
            assembly.limits_of(released_settings),
            assembly.peers_of(released_settings, identity.node_id, entropy),
        )

    def handle(self, event: Event, now: Now) -> None:
        """Handle one event."""
        copy = _as_released(event, "core.events")
        if isinstance(event, Listed):
            copy.entries = [_as_released(entry, "core.events") for entry in event.entries]
        self._server.handle(copy, now)

    def tick(self, now: Now) -> None:
        """End the turn."""
        self._server.tick(now)

    def drain(self) -> list[Effect]:
        """Return the turn's effects."""
        return [_as_current(effect) for effect in self._server.drain()]

    def deadline(self) -> MonoNs | None:
        """Return when the next turn is due."""
        due: MonoNs | None = self._server.deadline()
        return due

    def check(self) -> None:
        """Assert the release's invariants."""
        self._server.check()
