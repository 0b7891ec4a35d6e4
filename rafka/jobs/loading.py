"""Imports an application's `Jobs` from a target such as `app:jobs`, or `mysite.settings:TASKS` for Django."""

import os
import re
from typing import Final, NamedTuple

from rafka.client.security.settings import ClientSecurity
from rafka.core.errors import RafkaError
from rafka.jobs.app import Jobs
from rafka.streams.runtime.loading import import_target, user_traceback

_DJANGO_TARGET: Final = re.compile(r"(?P<settings>[\w.]+):TASKS(\.(?P<alias>.+))?")
_SECURITY_OPTIONS: Final = ("security", "sasl_", "ssl_")


class ChosenCluster(NamedTuple):
    """The cluster that a command's options, variables or profile name."""

    bootstrap: str
    security: ClientSecurity | None

    def connect(self, jobs: Jobs) -> None:
        """Replace the application's cluster, and its login if the command has one. Its other options stay."""
        options = dict(jobs.client.target[1])
        if self.security is not None:
            options = {
                name: value for name, value in options.items() if not name.startswith(_SECURITY_OPTIONS)
            }
            options["security"] = self.security
        jobs.connect(self.bootstrap, **options)


def load_jobs(target: str) -> Jobs:
    """Import `MODULE:NAME` or `FILE.py:NAME`; without a name, take the module's only `Jobs`. Raises RafkaError."""
    if matched := _DJANGO_TARGET.fullmatch(target):
        return _from_django(matched["settings"], matched["alias"] or "default")
    return _from_module(target)


def _from_module(target: str) -> Jobs:
    module, name = import_target(target)
    found = {key: value for key, value in vars(module).items() if isinstance(value, Jobs)}
    if not name and len(found) == 1:
        (name,) = found
    if name not in found:
        raise RafkaError(
            f"{target}: name a rafka.jobs.Jobs after a colon; {module.__name__} has {', '.join(found) or 'none'}"
        )
    return found[name]


def _from_django(settings: str, alias: str) -> Jobs:
    os.environ["DJANGO_SETTINGS_MODULE"] = settings
    module, _ = import_target(settings)
    try:
        import django
        from django.tasks import task_backends
        from django.urls import get_resolver

        django.setup()
        if getattr(module, "ROOT_URLCONF", None):
            get_resolver().url_patterns  # noqa: B018 – the views import the tasks that they enqueue
        jobs = getattr(task_backends[alias], "jobs", None)
    except Exception as error:
        raise RafkaError(f"{settings} cannot be set up:\n{user_traceback(error)}") from error
    if not isinstance(jobs, Jobs) or "rafka.jobs.django" not in module.INSTALLED_APPS:
        raise RafkaError(
            f'{settings}: add "rafka.jobs.django" to INSTALLED_APPS, and set the BACKEND of TASKS["{alias}"] to '
            '"rafka.jobs.django.backend.RafkaBackend"'
        )
    return jobs
