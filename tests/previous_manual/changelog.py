"""The upgrade steps of the newest release in CHANGELOG.md, and the differences that they account for.

A *difference* is something that the previous release's manual shows and that no longer works the same. The tests in
this folder give each one a name. A step accounts for differences by a comment at its end, in which `*` is any text:

    - **Consumers read committed records.** Before: ... Now: ...
      <!-- differences: client-settings/consumer/isolation_level; docs/develop/client.md#consuming -->
"""

import re
from fnmatch import fnmatchcase

from tools.source_tree import ROOT

CHANGELOG = ROOT / "CHANGELOG.md"
STEP = re.compile(r"^- \*\*.+(?:\n+ +.+)*", re.MULTILINE)
DIFFERENCES = re.compile(r"<!-- differences: (.*?) -->", re.DOTALL)


def newest_section(changelog):
    """Return the version of the first section, and its text."""
    version, _, text = changelog.split("\n## ")[1].partition("\n")
    return version, text


def declared_differences(changelog=None):
    """Return the patterns in the newest release's steps."""
    _, text = newest_section(changelog or CHANGELOG.read_text("utf-8"))
    comments = [comment for step in STEP.findall(text) for comment in DIFFERENCES.findall(step)]
    assert comments == DIFFERENCES.findall(text), "indent each comment below a step that begins with `- **`"
    return [pattern.strip() for comment in comments for pattern in comment.split(";")]


def is_declared(difference, patterns):
    return any(fnmatchcase(difference, pattern) for pattern in patterns)


def advice(differences):
    """Return the message for differences that have no step."""
    return (
        "A program that follows the previous manual would notice this. Undo the change, or add an upgrade step to "
        f"CHANGELOG.md with the old and the new form, and end it with:\n  <!-- differences: {'; '.join(differences)} -->"
    )
