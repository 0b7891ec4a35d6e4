"""Writes rafka/sim/snapshots/changes.toml, so that snapshots of the released versions load into today's classes.

    python -m tools.migrate_snapshots

The tool migrates the stored snapshots of the releases. When a class or a field is missing, it compares today's source
with that of 0.2.0 in the git history, and writes the row. It stops where the source does not show what happened, and
prints the option with which you can say so.
"""

import argparse
import ast
import json
import subprocess
import sys
from difflib import SequenceMatcher
from functools import cache
from pathlib import Path

from rafka.core.recording.format import RecordingError
from rafka.sim.replay.replayer import ReplayEntropy
from rafka.sim.snapshots.converter import CHANGES, MissingRow, name_of
from rafka.sim.snapshots.initial_values import CONSTRUCTORS, assigned_fields
from rafka.sim.snapshots.migration import MIGRATED_SOURCES, migrate
from tests.releases import ROOT, THIRD
from tests.sim.snapshots.stored import stored_snapshots

TABLE_FILE = ROOT / "rafka" / "sim" / "snapshots" / "changes.toml"
HEADER = """\
# Written by `python -m tools.migrate_snapshots`. What has changed in the broker's classes since release 0.2.0.
# All paths are below `rafka.`. The tables of fields, methods and initial values are named after today's classes.
"""

Fields = dict[str, set[str]]
"""The fields of a class in source order, each with the text of its annotation and of its initial value."""


class Undecided(Exception):
    """The source does not show which row is right. The message names the option that decides."""


def git(*words: str) -> str:
    return subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True, check=False).stdout


def module_path(name: str) -> str:
    """Return the file that defines a class, from a name such as `core.log.log.Log`."""
    return f"rafka/{name.rpartition('.')[0].replace('.', '/')}.py"


def fields_in(source: str, class_name: str) -> Fields:
    fields: Fields = {}
    for definition in ast.parse(source).body:
        if not isinstance(definition, ast.ClassDef) or definition.name != class_name:
            continue
        for member in definition.body:
            match member:
                case ast.AnnAssign(target=ast.Name(id=name)):
                    parts = filter(None, (member.annotation, member.value))
                    fields.setdefault(name, set()).update(map(ast.unparse, parts))
                case ast.FunctionDef() if member.name in CONSTRUCTORS:
                    for statement in member.body:
                        for name, value in assigned_fields(statement):
                            fields.setdefault(name, set()).add(ast.unparse(value))
                            if isinstance(statement, ast.AnnAssign):
                                fields[name].add(ast.unparse(statement.annotation))
    return fields


@cache
def released_fields(name: str) -> Fields:
    return fields_in(git("show", f"{THIRD}:{module_path(name)}"), name.rpartition(".")[2])


def current_fields(name: str) -> Fields:
    return fields_in((ROOT / module_path(name)).read_text("utf-8"), name.rpartition(".")[2])


def renamed_fields(released: Fields, current: Fields) -> dict[str, str]:
    """Pair each field that is gone with a new field that has its position, and its annotation or initial value."""
    old_names = list(released)
    new_names = list(current)
    renames: dict[str, str] = {}
    changes = SequenceMatcher(None, old_names, new_names, autojunk=False).get_opcodes()
    for _, old_start, old_end, new_start, new_end in changes:
        removed = [name for name in old_names[old_start:old_end] if name not in current]
        added = [name for name in new_names[new_start:new_end] if name not in released]
        # A new field that resembles no removed one is really new, and does not disturb the pairing.
        similar = [new for new in added if any(released[old] & current[new] for old in removed)]
        if len(removed) == len(similar):
            pairs = zip(removed, similar, strict=True)
            renames |= {old: new for old, new in pairs if released[old] & current[new]}
    return renames


def new_field_name(kind: type, field: str) -> str:
    released_names = {today: released for released, today in CHANGES["names"].items()}
    for name in (name_of(base) for base in kind.__mro__ if base.__module__.startswith("rafka.")):
        renames = renamed_fields(released_fields(released_names.get(name, name)), current_fields(name))
        if field in renames:
            return renames[field]
    raise Undecided(
        f"{kind.__name__} has no field {field} any more. Add `--field {name_of(kind)}.{field}=NEW_NAME`. "
        "NEW_NAME may be a dotted path into a part of the object, or empty if the value is obsolete."
    )


def new_class_name(released_name: str) -> str:
    """Find a class or function that has moved to another module, or a class that has kept its fields."""
    short_name = released_name.rpartition(".")[2]
    pattern = rf"^(class|def) {short_name}\b"
    paths = git("grep", "--untracked", "-lE", pattern, "--", "rafka/core/*.py", "rafka/net/*.py").split()
    candidates = [".".join((*Path(path).with_suffix("").parts[1:], short_name)) for path in paths]
    module = ROOT / module_path(released_name)
    if not candidates and module.exists() and (fields := released_fields(released_name)):
        definitions = ast.parse(module.read_text("utf-8")).body
        prefix = released_name.removesuffix(short_name)
        names = [
            prefix + definition.name for definition in definitions if isinstance(definition, ast.ClassDef)
        ]
        candidates = [name for name in names if list(current_fields(name)) == list(fields)]
    if len(candidates) != 1:
        raise Undecided(f"{released_name} is gone. Add `--name {released_name}=MODULE.NEW_NAME`.")
    return candidates[0]


def set_name(released_name: str, new_name: str) -> None:
    """Write the row of a class, and move its other rows to its new name."""
    former_name = CHANGES["names"].get(released_name, released_name)
    CHANGES["names"][released_name] = new_name
    for table in ("fields", "methods", "initial"):
        if former_name in CHANGES[table]:
            rows = CHANGES[table].pop(former_name)
            if new_name:
                CHANGES[table][new_name] = rows


def add_row(missing: MissingRow) -> None:
    if missing.owner is None:
        new_name = new_class_name(missing.name)
        set_name(missing.name, new_name)
    elif missing.table == "fields":
        new_name = new_field_name(missing.owner, missing.name)
        CHANGES["fields"].setdefault(name_of(missing.owner), {})[missing.name] = new_name
    elif missing.table == "methods":
        raise Undecided(
            f"{missing.subject}. Add `--method {name_of(missing.owner)}.{missing.name}=NEW_NAME`."
        )
    else:
        raise Undecided(
            f"{missing.subject}. Add `--initial {name_of(missing.owner)}.{missing.name}=EXPRESSION`."
        )
    print(f"{missing.subject}: it is now {new_name}")


def add_missing_rows() -> None:
    """Migrate every stored snapshot, and add rows to CHANGES until each one loads. Raises: Undecided."""
    attempted = set()
    for source in reversed(MIGRATED_SOURCES):
        for data, settings in stored_snapshots(source):
            while True:
                try:
                    migrate(data, ReplayEntropy(), source, settings)
                    break
                except MissingRow as missing:
                    if missing.subject in attempted:
                        raise Undecided(f"{missing.subject}, although a row was written for it.") from missing
                    attempted.add(missing.subject)
                    add_row(missing)


def table_text() -> str:
    def section(title: str, rows: dict[str, str]) -> str:
        lines = [f"{json.dumps(key)} = {json.dumps(value)}\n" for key, value in sorted(rows.items())]
        return f"\n[{title}]\n{''.join(lines)}"

    text = HEADER + section("names", CHANGES["names"])
    for table in ("fields", "methods", "initial"):
        text += section(table, {})
        text += "".join(section(f'{table}."{name}"', rows) for name, rows in sorted(CHANGES[table].items()))
    return text


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for option, metavar, text in (
        ("--name", "OLD=NEW", "today's name of a class or function; empty if code translates its objects"),
        ("--field", "CLASS.OLD=NEW", "today's name of a field; empty if the field is obsolete"),
        ("--method", "CLASS.OLD=NEW", "today's name of a method that is stored as a callback"),
        ("--initial", "CLASS.FIELD=EXPRESSION", "the value of a new field in an old snapshot"),
    ):
        parser.add_argument(option, metavar=metavar, help=text, action="append", default=[])
    args = parser.parse_args()
    for row in (*args.name, *args.field, *args.method, *args.initial):
        if "=" not in row or "." not in row.partition("=")[0]:
            parser.error(f"{row}: expected a form such as core.log.log.Log.queue=pending_writes")
    for row in args.name:
        set_name(*row.split("=", 1))
    for table, rows in (("fields", args.field), ("methods", args.method), ("initial", args.initial)):
        for row in rows:
            key, _, value = row.partition("=")
            class_name, _, member = key.rpartition(".")
            CHANGES[table].setdefault(class_name, {})[member] = value
    try:
        add_missing_rows()
    except (Undecided, RecordingError) as error:
        sys.exit(str(error))
    finally:
        TABLE_FILE.write_text(
            table_text(), "utf-8"
        )  # also after a failure, so that no option is needed twice


if __name__ == "__main__":
    main()
