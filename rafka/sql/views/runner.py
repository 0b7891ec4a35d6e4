"""Keeps the continuous queries of a cluster running in this process. Several such processes share the work."""

import logging
import time
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from pathlib import Path
from threading import Event
from typing import Any, Final

from rafka.client.blocking import Admin
from rafka.client.blocking.registrar import ProgramRegistrar
from rafka.client.errors import ClientError, NotAuthorized
from rafka.client.reports.lineage.record import APPLICATION, RETIRED, ProgramRecord
from rafka.client.settings import client_options
from rafka.client.views import APPLICATION_PREFIX, VIEWS_TOPIC, ViewDefinition
from rafka.sql.records import SchemaReaders
from rafka.sql.views.catalog import LOOK_S, ViewCatalog
from rafka.sql.views.planner import ViewPlanner
from rafka.sql.views.steps import RECORD_BYTES
from rafka.streams.runtime.application import Application
from rafka.streams.runtime.state_directory import remove_state

LOG: Final = logging.getLogger("rafka.streams")
RETRY_S: Final = 30.0


class ViewRunner:
    """Runs an `Application` for each continuous query in the catalog. `options` are passed to each."""

    def __init__(
        self,
        catalog: ViewCatalog,
        bootstrap: str,
        schemas: SchemaReaders | None,
        state_dir: Path,
        **options: Any,
    ) -> None:
        self._catalog, self._bootstrap, self._schemas = catalog, bootstrap, schemas
        self._state_dir, self._options = state_dir, options
        self._running: dict[str, Application] = {}
        self._followers: dict[str, dict[str, Collection[str]]] = {}
        """For each application, the changelogs that need as many partitions as some source topics, and those
        topics.
        """
        self._retry_at: dict[str, float] = {}
        self._last_logged: dict[str, str] = {}
        """The last message logged about each subject, so that it is not repeated."""
        self._inputs: dict[str, tuple[str, ...]] = {}
        """The source topics of each query that this process has seen, by its application."""
        self._idle_records: dict[str, ProgramRecord] = {}
        """The lineage records of the queries that are broken or dropped. A running application registers itself."""

    def run(self, until: Event) -> None:
        """Follow the catalog. A query that fails is started again later, and holds up no other."""
        connect = partial(Admin, self._bootstrap, **client_options(self._options))
        registrar = ProgramRegistrar(connect, self._idle_records.copy, [VIEWS_TOPIC])
        try:
            self._follow(self._catalog.definitions())
            while not until.wait(LOOK_S):
                try:
                    self._follow(self._catalog.definitions())
                except NotAuthorized:
                    raise
                except ClientError as error:
                    self._log_if_new("the definitions", str(error))
        finally:
            for name in list(self._running):
                self._stop(name)
            registrar.close()

    def _follow(self, definitions: dict[str, ViewDefinition]) -> None:
        """Start and stop applications to match the definitions, and delete the local state of those that are gone."""
        broken = self._catalog.broken(definitions.values())
        for name, reason in broken.items():
            self._log_if_new(name, f"broken: {reason}")
        runnable = {view.application: view for view in definitions.values() if view.name not in broken}
        for name in self._running.keys() - runnable.keys():
            self._stop(name)
            LOG.info("%s: stopped", name)
        self._note_idle_queries(definitions, broken)
        for folder in self._state_dir.glob(f"{APPLICATION_PREFIX}*"):
            if folder.name not in runnable:
                remove_state(self._state_dir, folder.name)
                with suppress(OSError):
                    folder.rmdir()
        for name, view in runnable.items():
            if self._retry_at.get(name, 0) <= time.monotonic():
                try:
                    self._keep_running(view)
                    self._idle_records.pop(name, None)
                except Exception as error:  # noqa: BLE001 – anybody who may write the catalog can store a bad query
                    self._log_if_new(view.name, f"failed, and starts again in {RETRY_S:g} s: {error}")
                    self._retry_at[name] = time.monotonic() + RETRY_S
                    with suppress(Exception):
                        self._running.pop(name).stop()
                    self._register_idle(name, "failed", str(error))

    def _note_idle_queries(self, definitions: dict[str, ViewDefinition], broken: dict[str, str]) -> None:
        """Tell the cluster's lineage which queries are broken, and which have been dropped."""
        current = {
            view.application: tuple(source.topic for source in view.sources.values())
            for view in definitions.values()
        }
        for application in self._inputs.keys() - current.keys():
            self._register_idle(application, RETIRED)
        self._inputs = current
        for name, reason in broken.items():
            self._register_idle(definitions[name].application, "failed", reason)

    def _register_idle(self, application: str, state: str, error: str = "") -> None:
        inputs = self._inputs[application]
        self._idle_records[application] = ProgramRecord(
            kind=APPLICATION, state=state, inputs=inputs, error=error
        )

    def _keep_running(self, view: ViewDefinition) -> None:
        if view.application not in self._running:
            record_bytes = int(self._catalog.settings(view.name).get("max.message.bytes") or RECORD_BYTES)
            topology = ViewPlanner(
                view.query,
                view.sources,
                view.partitions,
                self._schemas,
                details=view.details,
                record_bytes=record_bytes,
            ).topology(view)
            application = Application(
                topology, self._bootstrap, name=view.application, state_dir=self._state_dir, **self._options
            )
            application.start()
            self._running[view.application] = application
            self._followers[view.application] = {
                store.changelog_topic: part.source_topics
                for part in topology.plan(view.application).subtopologies
                for store in part.stores
                if part.source_topics
            }
        # This raises the application's failure, if it has one.
        self._running[view.application].wait(0)
        status = self._running[view.application].status()
        if status.trouble:
            with suppress(ClientError):  # another runner was first, or the trouble says what is missing
                self._catalog.widen(self._followers[view.application])
        self._log_if_new(view.name, status.sentence())

    def _stop(self, name: str) -> None:
        del self._followers[name]
        try:
            self._running.pop(name).stop()
        except Exception as error:  # noqa: BLE001 – the others must stop too
            LOG.warning("%s: %s", name, error)

    def _log_if_new(self, about: str, text: str) -> None:
        if self._last_logged.get(about) != text:
            self._last_logged[about] = text
            LOG.info("%s: %s", about, text)
