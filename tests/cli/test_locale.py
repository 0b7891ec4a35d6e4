"""The locale changes nothing, even if it is ASCII and Python is told to obey it."""

import ast
import json
import os
import subprocess
import sys

import pytest

from tests.cli.process import ENVIRONMENT, ROOT, rafka
from tests.cli.up.support import Up

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no LC_ALL")
ASCII = {"LC_ALL": "C", "PYTHONCOERCECLOCALE": "0", "PYTHONUTF8": "0"}
PROJECT = """
state_dir = "run"
[env]
CITY = "Zürich"
[programs.greeter]
command = "python grüße.py São"
"""
PROGRAM = """
import os, sys, time
print("Grüße", os.environ["CITY"].upper(), os.environ.get("MORE", "").upper(), sys.argv[1].upper(), flush=True)
time.sleep(600)
"""


def in_ascii(*words, **how):
    done = rafka(*words, env=ENVIRONMENT | ASCII, encoding="utf-8", **how)
    assert "Traceback" not in done.stderr
    return done.stdout + done.stderr


@pytest.fixture
def project(tmp_path):
    (folder := tmp_path / "café").mkdir()
    (folder / "rafka.toml").write_text(PROJECT, "utf-8")
    (folder / "grüße.py").write_text(PROGRAM, "utf-8")
    return folder


def test_a_projects_programs_get_and_print_accents(project):
    with Up(project, environment=ASCII | {"MORE": "Köln"}) as up:
        up.until(lambda: "Grüße ZÜRICH KÖLN SÃO" in up.log)


def test_a_project_in_a_test_gets_accents(project):
    test = """
import sys
from rafka.testing import project
with project(sys.argv[1], env={"MORE": "K\\xf6ln"}) as running:
    running.wait_until(lambda: "Z\\xdcRICH K\\xd6LN S\\xc3O" in running.log, timeout_s=60)
"""
    subprocess.run([sys.executable, "-c", test, project], env=ENVIRONMENT | ASCII, check=True, timeout=120)


def test_arguments_and_output_are_utf_8(cli):
    broker = ("-b", cli.bootstrap)
    in_ascii("produce", "t", "--csv", "--key-column", "clé", "-H", "é=ü", *broker, input="clé,n\nä,1\n")
    assert in_ascii("consume", "t", "--to-end", "--keys", *broker) == 'ä\t{"clé":"ä","n":"1"}\n'
    assert "É" in in_ascii("topic", "describe", "É", *broker)


@pytest.mark.parametrize("options", [["-I"], ["-X", "utf8=0"]])
def test_pythons_own_options_change_nothing(options):
    words = [sys.executable, *options, "-m", "rafka", "größe"]
    done = subprocess.run(words, env=ENVIRONMENT | ASCII, capture_output=True, check=False, timeout=60)
    assert "größe".encode() in done.stderr


def test_a_pipeline_finds_and_names_files_with_accents(cli, tmp_path):
    (tmp_path / "März.txt").write_text("a\n")
    pipeline = '[source]\ntype = "file"\npath = "Mär*.txt"\n[sink]\ntype = "topic"\ntopic = "files"\n'
    (tmp_path / "p.toml").write_text(pipeline, "utf-8")
    in_ascii("connect", "run", tmp_path / "p.toml", "-b", cli.bootstrap)
    assert "März.txt" in str(json.loads(cli("consume files --to-end --json").stdout)["headers"])


def test_a_file_name_that_is_not_utf_8_is_printed_as_it_is(tmp_path):
    """Python's standard output refuses it in every locale but C, as PYTHONIOENCODING makes it do here."""
    folder = os.fsencode(tmp_path) + b"/\xff"
    strict = ENVIRONMENT | {"PYTHONIOENCODING": "utf-8:strict"}
    done = rafka("init", "--template=orders", os.fsdecode(folder + b"/app"), env=strict, text=False)
    assert (done.returncode, folder in done.stdout) == (0, True), done.stderr


def depends_on_the_locale(call):
    name = getattr(call.func, "attr", None) or getattr(call.func, "id", "")
    keywords = {keyword.arg: keyword.value for keyword in call.keywords}
    texts = [node.value for node in [*call.args, keywords.get("mode")] if isinstance(node, ast.Constant)]
    if "encoding" in keywords or ast.unparse(call).startswith("self.file.open(entry"):  # a zip file's member
        return False
    if name in ("read_text", "write_text"):
        return len(call.args) < (1 if name == "read_text" else 2)
    if name in ("open", "fdopen", "NamedTemporaryFile", "TemporaryFile"):
        has_text_mode = any(text in ("r", "w", "a", "x", "r+", "w+", "a+") for text in texts)
        is_builtin = isinstance(call.func, ast.Name) and name == "open"
        return has_text_mode or (is_builtin and len(call.args) == 1 and "mode" not in keywords)
    return name not in ("_replace", "evolve") and getattr(keywords.get("text"), "value", None) is True


def test_no_file_or_pipe_is_opened_in_the_locales_encoding():
    found = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for path in (ROOT / "rafka").rglob("*.py")
        if any(
            word in (source := path.read_bytes()) for word in (b"open(", b"_text(", b"File(", b"text=True")
        )
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Call) and depends_on_the_locale(node)
    ]
    assert found == []
