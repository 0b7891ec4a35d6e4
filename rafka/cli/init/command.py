"""`rafka init`: copy a template of a whole pipeline into a folder."""

from pathlib import Path

import click

from rafka.cli.command import Command
from rafka.cli.init.project import write_project
from rafka.cli.options import with_json

TEMPLATES = Path(__file__).with_name("templates")
NAMES = ("orders", "sensors")


@click.command(
    cls=Command,
    short_help="Write the files of a working pipeline.",
    examples=["rafka init --template orders", "rafka init --template sensors greenhouse"],
)
@click.argument("folder", required=False, type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--template",
    required=True,
    type=click.Choice(NAMES),
    help="orders: PostgreSQL to a live dashboard. sensors: MQTT to Parquet, with alerts.",
)
@with_json
def init(*, folder: Path | None, template: str, as_json: bool) -> None:
    """Write the files of a working pipeline. FOLDER is by default the template's name."""
    write_project([TEMPLATES / template], folder or Path(template), as_json=as_json)
