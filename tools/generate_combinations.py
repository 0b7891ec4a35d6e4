"""Writes the tables of docs/storage/combinations.md from the rows that the controller enforces.

    python -m tools.generate_combinations

The text before the marker is written by hand. tests/docs/test_generated_pages.py fails if the tables are out of date.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path

from rafka.core.config.combinations import (
    CONFLICTS,
    KINDS_LOST,
    Conflict,
    ReaderKind,
    TopicKind,
    TopicOperation,
    TopicState,
    conflicts_of,
    with_implied,
    would_change,
)
from rafka.core.config.transfers import TRANSFERS, SettingTransfer

PAGE = Path(__file__).parents[1] / "docs/storage/combinations.md"
BEGIN = "<!-- The rest is written by tools/generate_combinations.py from rafka/core/config. Change it there. -->\n"


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def verdict(conflicts: Sequence[Conflict]) -> str:
    return f"**no** ({CONFLICTS.index(conflicts[0]) + 1})" if conflicts else "yes"


def kinds_table() -> str:
    rows = [
        [
            first.value,
            *("–" if first is second else verdict(conflicts_of({first, second})) for second in TopicKind),
        ]
        for first in TopicKind
    ]
    return table(["Kind", *(kind.value for kind in TopicKind)], rows)


def operations_table() -> str:
    def cell(kinds: set[TopicKind], operation: TopicOperation) -> str:
        if not would_change(kinds, operation):
            return "–"
        conflicts = conflicts_of(kinds, operation)
        lost = [kind.value for kind in KINDS_LOST.get(operation, ()) if kind in with_implied(kinds)]
        if lost and not conflicts:
            return f"yes, but the result is not {' or '.join(lost)}".replace("is not with", "has no")
        return verdict(conflicts)

    columns = [set(), *({kind} for kind in TopicKind)]
    rows = [[operation.value, *(cell(kinds, operation) for kinds in columns)] for operation in TopicOperation]
    return table(["Operation", "plain", *(kind.value for kind in TopicKind)], rows)


def reasons_table() -> str:
    def subject(conflict: Conflict) -> str:
        if conflict.first is conflict.second:
            return f"any topic; {conflict.second.value}"
        return f"{'not ' * conflict.needs_first}{conflict.first.value}; {conflict.second.value}"

    rows = [
        [
            str(number),
            subject(conflict),
            "" if conflict.code is None else f"`{conflict.code.name}`",
            conflict.explain("TOPIC", "MIRROR"),
        ]
        for number, conflict in enumerate(CONFLICTS, 1)
    ]
    return table(["Number", "Combination", "Error code", "Reason"], rows)


def settings_table() -> str:
    names_by_transfer: dict[SettingTransfer, list[str]] = defaultdict(list)
    for name, transfer in TRANSFERS.items():
        names_by_transfer[transfer].append(f"`{name}`")
    rows = [
        [", ".join(names), *(fate.value for fate in transfer[:4]), transfer.translation]
        for transfer, names in names_by_transfer.items()
    ]
    return table(["Settings", "Mirror", "Restored cluster", "Restored topic", "Fork", "Translation"], rows)


def page() -> str:
    """Return the page with new tables after its marker."""
    introduction, _old_tables = PAGE.read_text("utf-8").split(BEGIN)
    states = ", ".join(state.value for state in TopicState)
    sections = [
        "## Kinds in one topic",
        kinds_table(),
        "## Operations",
        "Each column describes the original topic. In a mirror, restore or fork, *the result* is the copy.",
        operations_table(),
        "## States and readers",
        f"Unless a reason below names a state, the tables apply to a topic in any of these states: {states}.",
        f"Every topic can be read by these clients: {', '.join(reader.value for reader in ReaderKind)}.",
        "## Reasons",
        "A row with an error code quotes the error message. TOPIC and MIRROR stand for the actual names.",
        reasons_table(),
        "## Settings in a copy",
        settings_table(),
    ]
    return f"{introduction}{BEGIN}\n" + "\n\n".join(sections) + "\n"


if __name__ == "__main__":
    PAGE.write_text(page(), "utf-8")
