"""Write docs/reference/connector-settings.md from the settings' docstrings, which `rafka connect list` prints too.

Run `python -m tools.generate_connector_settings`. The page is committed, so that building the site does not need
the connectors' libraries.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from rafka.connect.catalogue import BUILT_IN
from rafka.connect.pipeline.reference import setting_rows, settings_of_type
from rafka.connect.pipeline.transforms import TRANSFORMS
from rafka.streams.runtime.engine.settings import StreamsSettings
from tools.source_tree import ROOT

PAGE = ROOT / "docs/reference/connector-settings.md"
INTRODUCTION = """\
# Settings of connectors and stream applications

<!-- Written by tools/generate_connector_settings.py from the settings' docstrings. Change them there. -->

These are the settings of a [pipeline's](../connect/README.md) source, sink and transforms, and of a
[stream application](../streams/running.md). In a pipeline, write durations as `"30s"` and sizes as `"64MiB"`."""
CODE_OR_MARKUP = re.compile(r"(`[^`]+`)|[*<|]")


def table(rows: Iterable[Sequence[str]]) -> str:
    lines = ["| Setting | Default | Meaning |", "|---|---|---|"]
    for name, default, meaning in rows:
        shown_default = default if default in ("", "required") else f"`{default}`"
        escaped_meaning = CODE_OR_MARKUP.sub(lambda match: match[1] or "\\" + match[0], meaning)
        lines.append(f"| `{name}` | {shown_default} | {escaped_meaning} |")
    return "\n".join(lines)


def connector_tables(name: str) -> Iterator[str]:
    """Yield a table for each role of a connector, and one for the settings that both roles share."""
    roles_by_row = defaultdict(list)
    for role, *row in settings_of_type(name):
        roles_by_row[tuple(row)].append(role)
    for roles in (["source", "sink"], ["source"], ["sink"]):
        if rows := [row for row in roles_by_row if roles_by_row[row] == roles]:
            yield " and ".join(roles).capitalize() + ":"
            yield table(rows)


def page() -> str:
    parts = [INTRODUCTION, "## Connectors"]
    for name in sorted({connector.name for connector in BUILT_IN}):
        parts += [f"### `{name}`", *connector_tables(name)]
    parts.append("## Transforms")
    for name, transform in sorted(TRANSFORMS.items()):
        parts += [f"### `{name}`", transform.__doc__, table(setting_rows(transform))]
    parts += ["## Stream applications", table(setting_rows(StreamsSettings))]
    return "\n\n".join(parts) + "\n"


if __name__ == "__main__":
    PAGE.write_text(page(), "utf-8")
