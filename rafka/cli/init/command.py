"""`rafka init`: copy a template of a whole pipeline into a folder."""

from pathlib import Path

import click

from rafka.cli.command import Command
from rafka.cli.options import with_json
from rafka.cli.terminal.output import show_json
from rafka.core.errors import RafkaError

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
    folder = folder or Path(template)
    files = {folder / one.name: one for one in sorted((TEMPLATES / template).iterdir()) if one.is_file()}
    if taken := [path for path in files if path.exists() or path.is_symlink()]:
        raise RafkaError(f"{taken[0]} exists, so nothing is written: name another folder")
    folder.mkdir(parents=True, exist_ok=True)
    for path, original in files.items():
        path.write_bytes(original.read_bytes())
    if as_json:
        show_json({"folder": str(folder), "files": [path.name for path in files]})
        return
    print(f"wrote {', '.join(path.name for path in files)}")
    print(f"{folder / 'README.md'} says how to run it")
