"""Every name that the previous release's manual shows still means the same, or the changelog has its upgrade step."""

import tomllib

import pytest

from tests.docs.pages import blocks
from tests.previous_manual import names
from tests.previous_manual.changelog import (
    CHANGELOG,
    advice,
    declared_differences,
    is_declared,
    newest_section,
)
from tests.previous_manual.manual import edited_pages, previous_pages
from tests.previous_manual.python_api import api_differences, package_in
from tests.releases import PREVIOUS, source_of
from tools.source_tree import ROOT


@pytest.fixture(scope="module")
def previous_tree(tmp_path_factory):
    return source_of(PREVIOUS, tmp_path_factory.getbasetemp(), with_tests=True)


def edited_sections():
    """Return the sections of the previous manual with an example that today's page lacks."""
    return {
        block.section
        for page, previous in edited_pages().items()
        for block in previous
        if not page.exists() or block not in blocks(page)
    }


def test_the_changelog_has_a_step_for_each_difference_and_declares_no_others(previous_tree):
    pages, old_commands = previous_pages(), names.command_line_of(previous_tree)
    assert "rafka topic create --partitions" in old_commands
    differences = dict(
        [
            *names.changed_entries(old_commands, names.command_line_of(ROOT)),
            *names.changed_reference(pages, ROOT),
            *names.changed_api(previous_tree, ROOT),
            *names.failing_imports(pages),
            *names.vanished_words(pages, previous_tree, ROOT),
        ]
    )
    patterns = declared_differences()
    undeclared = {name: change for name, change in differences.items() if not is_declared(name, patterns)}
    listed = "".join(f"{name}: {change}\n" for name, change in undeclared.items())
    assert not undeclared, listed + advice(undeclared)
    known = [*differences, *edited_sections()]
    unused = [pattern for pattern in patterns if not any(is_declared(name, [pattern]) for name in known)]
    assert not unused, "these are no differences: remove them from the comments in CHANGELOG.md"


def test_the_changelog_begins_with_this_version():
    version = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["version"]
    assert newest_section(CHANGELOG.read_text("utf-8"))[0] == version


def test_only_a_step_of_the_newest_release_declares_a_difference():
    step = "- **A step.** Do this.\n  <!-- differences: rafka run --old; rafka.sim.* -->\n"
    patterns = declared_differences(f"# Changelog\n## 2\n{step}## 1\n{step.replace('old', 'older')}")
    asked = ("rafka run --old", "rafka run --older", "rafka.sim.run.Run", "rafka.client")
    assert [name for name in asked if is_declared(name, patterns)] == ["rafka run --old", "rafka.sim.run.Run"]
    with pytest.raises(AssertionError, match="below a step"):
        declared_differences("# Changelog\n## 2\n<!-- differences: * -->\n")


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def test_a_changed_command_line_is_found(tmp_path):
    program = """import click
rafka = click.Group(commands=[click.Command("run", params=[{}]), {}])"""
    old_options = """click.Option(["--wait"], default=5), click.Option(["--quiet", "-q"], is_flag=True),
        click.Option(["--format"], type=click.Choice(["csv", "xml"])), click.Option(["--key"])"""
    new_options = """click.Option(["--wait"], default=9), click.Option(["--quiet"], is_flag=True),
        click.Option(["--format"], type=click.Choice(["csv", "json"])), click.Option(["--key"], required=True)"""
    files = {"old/rafka/cli/main.py": program.format(old_options, "click.Command('top')")}
    files |= {"new/rafka/cli/main.py": program.format(new_options, "")}
    write_files(tmp_path, files | {"old/rafka/__init__.py": "", "new/rafka/__init__.py": ""})
    old, new = (names.command_line_of(tmp_path / side) for side in ("old", "new"))
    assert dict(names.changed_entries(old, new)) == {
        "rafka run --wait": "the default was 5, and is 9",
        "rafka run -q": "removed",
        "rafka run --format xml": "removed",
        "rafka run --key": "the default was None, and is required",
        "rafka top": "removed",
    }


def test_a_changed_setting_is_found_in_its_own_table():
    page = "### `file`\n\nSource:\n\n| Setting | Default |\n|---|---|\n{}\n\nSink:\n\n| Setting | Default |\n|---|---|\n{}\n"
    old = names.table_entries("page", page.format("| `key` | |", "| `key` | |\n| `bom` | `false` |"))
    new = names.table_entries("page", page.format("| `key` | |", "| `bom` | `true` |"))
    assert dict(names.changed_entries(old, new)) == {
        "page/file/sink/key": "removed",
        "page/file/sink/bom": "the default was `false`, and is `true`",
    }


@pytest.mark.parametrize("name", names.REFERENCE_PAGES)
def test_the_tables_of_each_reference_page_are_understood(name):
    assert len(names.table_entries(name, (ROOT / f"docs/reference/{name}.md").read_text("utf-8"))) > 10


def test_a_changed_api_is_found_in_a_class_that_has_moved(tmp_path):
    files = {
        "old/kit/api.py": "__all__ = ['A', 'h']\nclass A:\n def f(self, x=1, y=1): ...\n def g(self): ...\ndef h(): ...",
        "old/kit/gone.py": "__all__ = []",
        "new/kit/api.py": "from kit.a import A",
        "new/kit/a.py": "class Base:\n def f(self, x=2): ...\nclass A(Base): ...",
    }
    write_files(tmp_path, files | {"old/kit/__init__.py": "", "new/kit/__init__.py": ""})
    old, new = (package_in(tmp_path / side, "kit") for side in ("old", "new"))
    assert dict([*api_differences(old, new, "kit.api"), *api_differences(old, new, "kit.gone")]) == {
        "kit.api.A.f(x)": "parameter default was changed",
        "kit.api.A.f(y)": "parameter was removed",
        "kit.api.A.g": "public object was removed",
        "kit.api.h": "public object was removed",
        "kit.gone": "the module was removed",
    }


def test_a_default_that_names_a_constant_is_compared_by_its_value(tmp_path):
    files = {
        "old/kit/api.py": "__all__ = ['f']\nA = 1\nB = 2\ndef f(renamed=A, changed=B): ...",
        "new/kit/api.py": "from kit import a\nB = 3\ndef f(renamed=a.C, changed=B): ...",
        "new/kit/a.py": "C = 1",
    }
    write_files(tmp_path, files | {"old/kit/__init__.py": "", "new/kit/__init__.py": ""})
    old, new = (package_in(tmp_path / side, "kit") for side in ("old", "new"))
    assert list(dict(api_differences(old, new, "kit.api"))) == ["kit.api.f(changed)"]


def test_a_failing_import_is_found():
    page = "from rafka.client import Producer, Reader\nfrom rafka.gone import Thing"
    assert list(dict(names.failing_imports({"page": page}))) == ["rafka.client.Reader", "rafka.gone.Thing"]


def test_a_variable_that_only_a_migration_knows_is_found(tmp_path):
    files = {"old/rafka/a.py": "RAFKA_OLD RAFKA_KEPT RAFKA_UNSHOWN", "new/rafka/b.py": "RAFKA_KEPT"}
    write_files(tmp_path, files | {"new/rafka/migrations.py": "RAFKA_OLD"})
    pages = {"page": "Set `RAFKA_OLD=1`, `RAFKA_KEPT` or `MY_OWN`."}
    assert list(dict(names.vanished_words(pages, tmp_path / "old", tmp_path / "new"))) == ["RAFKA_OLD"]
