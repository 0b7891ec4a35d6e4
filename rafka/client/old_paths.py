"""Keeps the modules of version 0.1.0 importable whose contents have moved."""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, Final

MOVED_MODULES: Final = {
    "rafka.client.cluster": ("rafka.client.network.network_client", "Cluster=NetworkClient"),
    "rafka.client.described": (
        "rafka.client.reports.descriptions",
        (
            "BrokerAddress ClusterDescription ConfigEntry GroupDescription GroupListing MemberDescription "
            "PartitionDescription TopicDescription"
        ),
    ),
    "rafka.client.making": ("rafka.client.drivers.factory", "make_admin make_consumer make_producer"),
    "rafka.client.reading": ("rafka.client.batches.reader", "ConsumerRecord"),
    "rafka.client.world": ("rafka.client.drivers.system", "Chance=ClientEntropy now"),
}
"""For each old module, today's module and the names that the old one had. `Old=New` is a name that has changed."""


class _OldModuleImporter:
    """An import hook that builds the modules in MOVED_MODULES. Its usual base classes are slow to import."""

    def find_spec(self, name: str, _path: object, _target: object = None) -> ModuleSpec | None:
        loader: Any = self
        return ModuleSpec(name, loader) if name in MOVED_MODULES else None

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        return ModuleType(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        path, entries = MOVED_MODULES[module.__name__]
        exports = {}
        for entry in entries.split():
            old_name, _, new_name = entry.partition("=")
            exports[old_name] = getattr(import_module(path), new_name or old_name)
        vars(module).update(exports, __all__=list(exports))


def keep_old_paths() -> None:
    """Install the hook. It comes last, so Python asks it only about modules that have no file."""
    sys.meta_path.append(_OldModuleImporter())
