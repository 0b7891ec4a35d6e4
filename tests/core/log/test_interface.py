"""The rest of the core knows a log only by its interface. An import contract covers `core/log/read`."""

import re
from pathlib import Path

CORE = Path(__file__).parents[3] / "rafka" / "core"


def test_only_the_log_looks_at_its_segments():
    uses = re.compile(r"log\.(segments|segment_of|segment_before|segment_index|end_of|head\.kept_write)\b")
    users = {path.relative_to(CORE) for path in CORE.rglob("*.py") if uses.search(path.read_text("utf-8"))}
    assert {path.parts[0] for path in users} == {"log"}, users
