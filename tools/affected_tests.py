"""Print the test files nearest to the files that differ from a commit, for `make check`.

    python -m tools.affected_tests [COMMIT]

A module's tests are the file of its name in the mirrored folder, and the files there that import it; if it has none,
they are the whole folder. A page's tests are its examples and links.
`make check` runs them whatever they cost, so it complements the fixed choice of `make test`.
"""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tools.source_tree import ROOT, module_name

EXAMPLES_TEST = "test_the_examples_of_a_page_print_what_it_shows"


def changed_files(commit: str) -> list[Path]:
    questions = (
        ["diff", "--name-only", "-z", commit, "--"],
        ["ls-files", "--others", "--exclude-standard", "-z"],
    )
    names = "".join(subprocess.check_output(["git", *words], cwd=ROOT, text=True) for words in questions)
    return [Path(name) for name in names.split("\0") if (ROOT / name).is_file()]


def nearest_tests(path: Path) -> Iterator[str]:
    top, *rest = path.parts
    if path.suffix == ".md" and (top == "docs" or not rest):
        yield f"tests/test_docs.py::{EXAMPLES_TEST}[{path}]"
        yield "tests/docs/test_rendering.py"
    elif top == "tests" and path.name.startswith("test_"):
        yield str(path)
    elif top in ("rafka", "tests"):
        folder = next(one for one in Path(ROOT, "tests", *rest).parents if any(one.glob("test_*.py")))
        tests = sorted(folder.glob("test_*.py"))
        imports = f"from {module_name(ROOT / path)} import"
        own = [one for one in tests if one.stem == f"test_{path.stem}" or imports in one.read_text("utf-8")]
        yield from (str(one.relative_to(ROOT)) for one in own or tests)


def main(commit: str = "HEAD") -> None:
    tests = {test for path in changed_files(commit) for test in nearest_tests(path)}
    print(*sorted({"tests/test_tidy.py", *tests}), sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
