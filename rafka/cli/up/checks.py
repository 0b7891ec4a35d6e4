"""Finds the mistakes in a project's files that show without a cluster."""

import os
import sys
from pathlib import Path
from typing import Any

from rafka.cli.up.contents import check_contents
from rafka.cli.up.file import ProjectFile, TopologyTable
from rafka.cli.up.transforms import checked_transform
from rafka.core.config.security.authorization import AUTHORIZER, STANDARD_AUTHORIZER
from rafka.core.config.settings import Settings
from rafka.core.errors import ConfigError, RafkaError


def check_project(project: ProjectFile, *, is_local: bool) -> None:
    """Raise RafkaError, which names the line. `is_local` says that the project starts its own broker."""
    tables = project.tables
    check_contents(project, _checked_broker_settings(project) if is_local else None)
    if tables.views:
        with project.locating("views"):
            from rafka.cli.up.views import check_views
        check_views(project)
    for name in tables.transforms:
        checked_transform(project, name)
    _check_pipelines(project)
    for name, table in tables.topologies.items():
        _check_topology(project, name, table)


def _checked_broker_settings(project: ProjectFile) -> dict[str, str]:
    table = project.tables.broker.settings
    implied = {AUTHORIZER: STANDARD_AUTHORIZER} if project.tables.broker.secure else {}
    try:
        return dict(Settings.from_pairs(implied | project.broker_settings()).given)
    except ConfigError as error:
        path = [error.key] if error.key in table else error.key.split(".")
        raise RafkaError(f"{project.place('broker', 'settings', *path)}: {error}") from None


def _check_pipelines(project: ProjectFile) -> None:
    files_by_name: dict[str, Path] = {}
    for file in project.tables.pipelines:
        from rafka.connect.pipeline.file import load_pipeline

        if not file.is_file():
            raise RafkaError(f"{project.place('pipelines')}: there is no file {file}")
        name = load_pipeline(file).name
        if name in files_by_name:
            raise RafkaError(
                f"{project.place('pipelines')}: {files_by_name[name]} and {file} are both named {name}"
            )
        files_by_name[name] = file


def _check_topology(project: ProjectFile, name: str, table: TopologyTable) -> None:
    search_path = list(sys.path)
    with project.locating("topologies", name, "target"):
        from rafka.streams.runtime.application import Application
        from rafka.streams.runtime.loading import load_topology

        topology = load_topology(table.target)
        topology.plan(name)
    with project.locating("topologies", name, "settings"):
        options: dict[str, Any] = {key.replace(".", "_"): setting for key, setting in table.settings.items()}
        try:
            Application(topology, os.environ["RAFKA_BOOTSTRAP"], name=name, **options)
        except TypeError as error:
            raise RafkaError(str(error)) from None
    # A topology in another folder may have modules of the same names.
    added_folders = {Path(folder) for folder in sys.path if folder not in search_path}
    for module_name, module in list(sys.modules.items()):
        if Path(getattr(module, "__file__", None) or "").parent in added_folders:
            del sys.modules[module_name]
    sys.path[:] = search_path
