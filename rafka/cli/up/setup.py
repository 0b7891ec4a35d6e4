"""The steps of `rafka up` that need large libraries or the user's modules. Each runs in a short-lived process."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager

import click

from rafka.cli.options import with_bootstrap
from rafka.cli.up import checks, contents, transforms
from rafka.cli.up.file import ProjectFile
from rafka.cli.up.supervision import WAITING_VIEWS_FILE
from rafka.core.errors import RafkaError

LOOK_S = 1.0


@contextmanager
def _project() -> Iterator[ProjectFile]:
    try:
        yield ProjectFile(os.environ)
    except RafkaError as error:
        raise click.ClickException(str(error)) from None


@click.group()
def steps() -> None:
    """Run one step for the project in the working directory."""


@steps.command()
@click.option("--local", "is_local", is_flag=True)
def check(*, is_local: bool) -> None:
    """Report the first mistake that can be found without a cluster."""
    with _project() as project:
        checks.check_project(project, is_local=is_local)


@steps.command()
@with_bootstrap
def apply(bootstrap: str) -> None:
    """Create and change what the project declares."""
    with _project() as project:
        contents.apply_contents(project, bootstrap)
        transforms.deploy_transforms(project, bootstrap)
        marker = project.tables.state_dir / WAITING_VIEWS_FILE
        marker.unlink(missing_ok=True)
        if project.tables.views:
            from rafka.cli.up.views import apply_views

            if waiting := apply_views(project, bootstrap, project.tables.views):
                click.echo("\n".join(waiting.values()))
                marker.write_text("\n".join(waiting), "utf-8")


@steps.command("await-views")
@with_bootstrap
def await_views(bootstrap: str) -> None:
    """Create each waiting view once its topics have records."""
    from rafka.cli.up.views import apply_views

    with _project() as project:
        waiting = (project.tables.state_dir / WAITING_VIEWS_FILE).read_text("utf-8").split()
        while waiting := list(apply_views(project, bootstrap, waiting)):
            time.sleep(LOOK_S)


if __name__ == "__main__":
    steps()
