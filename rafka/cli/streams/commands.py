"""`rafka streams`: runs a topology, draws it, and looks after its state."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

import attrs
import click

from rafka.cli.command import CommandGroup
from rafka.cli.network import credentials
from rafka.cli.options import read_pairs, with_bootstrap, with_json
from rafka.cli.terminal.output import show_json, show_table
from rafka.client.settings import NUMBERS
from rafka.core.errors import RafkaError
from rafka.streams.runtime.engine.settings import STREAMS_OPTIONS

if TYPE_CHECKING:
    from rafka.streams.dsl.topology import StreamTopology

F = TypeVar("F", bound=Callable[..., object])
_OWN_OPTIONS = (
    "workers",
    "state_dir",
    "http",
    "http_host",
    "http_token",
    "trust_network",
    "name",
    "target",
    "topology",
    "bootstrap_servers",
)


def _with_target(command: F) -> F:
    name = click.option(
        "--name",
        metavar="NAME",
        envvar="RAFKA_STREAMS_NAME",
        show_envvar=True,
        help="The name of the application and of its consumer group; by default the file's name.",
    )
    return click.argument("target", metavar="FILE.py:TOPOLOGY")(name(command))


_with_state_dir = click.option(
    "--state-dir",
    type=click.Path(file_okay=False),
    default="rafka-state",
    show_default=True,
    envvar="RAFKA_STREAMS_STATE_DIR",
    show_envvar=True,
    help="The directory of the local copies of state.",
)


@click.group(
    cls=CommandGroup,
    examples=["rafka streams run app.py:topology --workers 4", "rafka streams describe app.py:topology"],
)
def streams() -> None:
    """Work with topologies of rafka.streams. A command takes FILE.py:NAME or MODULE:NAME."""


@streams.command(
    short_help="Run a topology until it is stopped.",
    examples=[
        "rafka streams run app.py:topology",
        "rafka streams run app.py:topology --workers 4 --http 8090 --set commit_interval_ms=500",
    ],
)
@_with_target
@click.option(
    "--workers", type=click.IntRange(min=1), default=1, show_default=True, help="The number of processes."
)
@_with_state_dir
@click.option(
    "--http",
    metavar="[HOST:]PORT",
    help="Serve state queries at this address; further workers use the next ports. A HOST beyond loopback "
    "needs a token, and --trust-network.",
)
@click.option(
    "--http-host", metavar="HOST", help="The name by which instances on other machines reach this one."
)
@click.option(
    "--http-token",
    metavar="TOKEN",
    envvar="RAFKA_STREAMS_HTTP_TOKEN",
    show_envvar=True,
    help="The bearer token that queries must send.",
)
@click.option(
    "--trust-network", is_flag=True, help="Serve queries beyond loopback, although they have no TLS."
)
@click.option(
    "--set", "pairs", multiple=True, metavar="KEY=VALUE", help="A setting of the engine. Repeatable."
)
@with_bootstrap
def run(*, target: str, name: str | None, pairs: tuple[str, ...], bootstrap: str, **options: Any) -> None:
    """Run a topology with exactly-once processing. Instances with the same name share its tasks, on any machines."""
    _, name = _load(target, name)
    from rafka.streams.runtime.workers import log_to_stderr, run_workers

    settings = engine_settings(pairs)
    log_to_stderr()
    options.update(settings, name=name, security=credentials.current())
    run_workers(target, bootstrap, **options)


def engine_settings(pairs: Sequence[str]) -> dict[str, int | str]:
    """Return the settings that the option --set has given."""
    settings: dict[str, int | str] = {}
    for key, text in read_pairs(pairs, "--set"):
        setting = key.strip().replace(".", "_").replace("-", "_")
        if setting in _OWN_OPTIONS:
            raise click.BadParameter(f"{key} has an option of its own: see --help", param_hint="--set")
        is_number = (setting in STREAMS_OPTIONS or setting in NUMBERS) and text.strip().isdecimal()
        settings[setting] = int(text) if is_number else text
    return settings


@streams.command(
    short_help="Draw a topology.",
    examples=["rafka streams describe app.py:topology", "rafka streams describe app.py:topology --mermaid"],
)
@_with_target
@click.option("--mermaid", is_flag=True, help="Print a Mermaid flowchart.")
@with_json
def describe(*, target: str, name: str | None, mermaid: bool, as_json: bool) -> None:
    """Draw a topology with its subtopologies, topics and stores. This needs no broker."""
    if mermaid and as_json:
        raise click.UsageError("give either --mermaid or --json")
    topology, name = _load(target, name)
    from rafka.streams.drawing import as_mermaid, as_text

    plan = topology.plan(name)
    if as_json:
        show_json(plan.description())
    else:
        click.echo(as_mermaid(plan) if mermaid else as_text(plan))


@streams.command(
    short_help="Reset an application's offsets and state.",
    examples=["rafka streams reset app.py:topology", "rafka streams reset app.py:topology --execute"],
)
@_with_target
@_with_state_dir
@click.option("--execute", is_flag=True, help="Delete what is shown.")
@with_bootstrap
@with_json
def reset(
    *, target: str, name: str | None, state_dir: str, execute: bool, bootstrap: str, as_json: bool
) -> None:
    """Delete the offsets, internal topics and local state of a stopped application. Its input and output stay.

    Without --execute, the command only shows what it would delete.
    """
    topology, name = _load(target, name)
    from rafka.streams.runtime import maintenance

    topics = maintenance.reset(
        topology, bootstrap, name=name, state_dir=state_dir, execute=execute, **_client()
    )
    if as_json:
        show_json({"application": name, "topics": topics, "executed": execute})
        return
    for line in (*(f"topic {topic}" for topic in topics), f"the offsets and the local state of {name}"):
        click.echo(f"{'deleted' if execute else 'would delete'} {line}")
    if not execute:
        click.echo("nothing was changed: add --execute", err=True)


@streams.command(
    short_help="Move an application to a changed topology.",
    examples=["rafka streams upgrade app.py:topology", "rafka streams upgrade app.py:topology --execute"],
)
@_with_target
@click.option("--execute", is_flag=True, help="Make the changes.")
@with_bootstrap
@with_json
def upgrade(*, target: str, name: str | None, execute: bool, bootstrap: str, as_json: bool) -> None:
    """Show which stores a changed topology keeps. With --execute, hand these stores and the offsets over to it."""
    topology, name = _load(target, name)
    from rafka.streams.runtime import maintenance

    report = maintenance.upgrade(topology, bootstrap, name=name, execute=execute, **_client())
    if as_json:
        show_json({"application": name, **attrs.asdict(report), "executed": execute})
        return
    show_table(["store", "fate", "reason"], map(attrs.astuple, report.stores))
    for topic in report.deleted_topics:
        click.echo(f"{'deleted' if execute else 'would delete'} topic {topic}")
    if report.obstacles:
        raise RafkaError("\n".join(report.obstacles))
    if not execute:
        click.echo("nothing was changed: add --execute", err=True)


def _client() -> dict[str, Any]:
    return {"security": credentials.current(), "client_id": credentials.client_id()}


def _load(target: str, name: str | None) -> "tuple[StreamTopology, str]":
    """Return the topology and the application's name. Raises RafkaError."""
    try:
        from rafka.streams.errors import ApplicationNameError, TopologyError
        from rafka.streams.runtime.loading import default_name, load_topology
    except ModuleNotFoundError as error:
        raise RafkaError(str(error)) from error
    topology = load_topology(target)
    name = name or default_name(target)
    try:
        topology.plan(name)
    except ApplicationNameError as error:
        raise RafkaError(f"{error}; see --name") from error
    except TopologyError as error:
        raise RafkaError(str(error)) from error
    return topology, name
