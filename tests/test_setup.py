"""`make run` on a machine whose Python cannot put pip into an environment: Debian without python3.11-venv."""

import hashlib
import os
import re
import subprocess
import sys
from base64 import b64encode
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

ROOT = Path(__file__).parents[1]
HERE_ONLY = {"no_proxy": "127.0.0.1", "PIP_CONFIG_FILE": os.devnull}


def bundled_wheel():
    """Find the pip that this Python puts into environments; there is none where the test would be of use."""
    ensurepip = pytest.importorskip("ensurepip")
    places = Path(ensurepip.__file__).parent / "_bundled", Path("/usr/share/python-wheels")
    for place in places:
        for wheel in place.glob("pip-*.whl"):
            return wheel
    pytest.skip("this Python has no wheel of pip")


@contextmanager
def index_of(wheel, content, password=None):
    """Serve one file as a package index does: a page of links, here relative ones, and the file."""
    expected = None if password is None else "Basic " + b64encode(password.encode()).decode()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            if self.headers["Authorization"] != expected:
                self.send_response(401)
                self.send_header("WWW-Authenticate", 'Basic realm="packages"')
                self.end_headers()
                return
            page = f'<a href="../../files/{wheel}#sha256=0">{wheel}</a>'.encode()
            pages = {"/simple/pip/": page, f"/files/{wheel}": content}
            self.send_response(200 if self.path in pages else 404)
            self.end_headers()
            self.wfile.write(pages.get(self.path, b""))

        def log_message(self, *args):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}/simple"
        finally:
            server.shutdown()


@pytest.fixture
def checkout(tmp_path):
    """Return a directory with the Makefile, a Python without ensurepip, and the pip that this machine has."""
    wheel = bundled_wheel()
    for name in ("Makefile", "pyproject.toml"):
        (tmp_path / name).symlink_to(ROOT / name)
    script = (ROOT / "tools" / "get_pip.py").read_text("utf-8")
    for name, text in {"WHEEL": wheel.name, "SHA256": hashlib.sha256(wheel.read_bytes()).hexdigest()}.items():
        script, count = re.subn(rf'^{name} = ".*"$', f'{name} = "{text}"', script, flags=re.MULTILINE)
        assert count == 1
    (tmp_path / "tools").mkdir()
    (tmp_path / "tools" / "get_pip.py").write_text(script, "utf-8")
    python = tmp_path / "python"
    python.write_text(
        f'#!/bin/sh\n[ "$2" = "import ensurepip" ] && exit 1\nexec {sys.base_prefix}/bin/python3 "$@"\n',
        "utf-8",
    )
    python.chmod(0o755)
    return tmp_path, wheel


def make_environment(checkout, index):
    command = ["make", ".venv/bin/python", f"PYTHON={checkout}/python"]
    environment = os.environ | HERE_ONLY | {"PIP_INDEX_URL": index, "PIP_COMPILE": "no"}
    return subprocess.run(
        command, cwd=checkout, env=environment, capture_output=True, text=True, timeout=100, check=False
    )


@pytest.mark.long
@pytest.mark.parametrize("password", [pytest.param(None, marks=pytest.mark.long), "reader:p@ss/word"])
def test_pip_comes_from_the_index_where_python_has_none(checkout, password):
    place, wheel = checkout
    with index_of(wheel.name, wheel.read_bytes(), password) as address:
        who = "" if password is None else "reader:p%40ss%2Fword@"
        done = make_environment(place, f"http://{who}{address}/")
    assert done.returncode == 0, done.stderr
    asked = [place / ".venv/bin/python", "-m", "pip", "--version"]
    version = subprocess.run(asked, capture_output=True, text=True, timeout=60, check=True).stdout
    assert f"pip {wheel.name.split('-')[1]} from {place}" in version


def old_python(path):
    """Write a stand-in for Python 3.10 that runs the code of its last argument."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!{sys.executable}\nimport sys\nsys.version_info = (3, 10, 0)\nexec(sys.argv[-1])\n")
    path.chmod(0o755)


def test_an_old_python_is_refused_before_it_makes_an_environment(checkout):
    place, wheel = checkout
    old_python(place / "python")
    with index_of(wheel.name, b"") as address:
        done = make_environment(place, f"http://{address}")
    assert done.returncode != 0
    assert "needs Python 3.11 or later" in done.stderr
    assert not (place / ".venv").exists()


@pytest.mark.long
def test_the_environment_of_an_old_python_is_made_anew(checkout):
    place, wheel = checkout
    old_python(place / ".venv/bin/python")
    (place / ".venv/pyvenv.cfg").write_text("version = 3.10.0\n")
    with index_of(wheel.name, wheel.read_bytes()) as address:
        done = make_environment(place, f"http://{address}")
    assert done.returncode == 0, done.stderr
    assert f"version = 3.{sys.version_info.minor}." in (place / ".venv/pyvenv.cfg").read_text()


@pytest.mark.parametrize(
    "name, content, why",
    [(None, b"not what it says", "has another pip-"), ("pip-1.0-py3-none-any.whl", b"", "has no pip-")],
)
def test_another_file_is_refused_and_half_an_environment_is_not_left(checkout, name, content, why):
    place, wheel = checkout
    with index_of(name or wheel.name, content) as address:
        done = make_environment(place, f"http://{address}")
    assert done.returncode != 0
    assert why in done.stderr
    assert "apt install python3-venv" in done.stderr
    assert not (place / ".venv").exists()


@pytest.mark.parametrize(
    "text, environment, index",
    [
        ("[global]\nindex-url = https://all.example/simple/\n", {}, "https://all.example/simple"),
        ("[global]\nindex-url = a\n[install]\nindex-url = https://one.example\n", {}, "https://one.example"),
        ("[global]\nindex-url = a\n", {"PIP_INDEX_URL": "https://now.example"}, "https://now.example"),
    ],
)
def test_the_index_is_the_one_that_pip_would_ask(tmp_path, text, environment, index):
    (tmp_path / "pip.conf").write_text(text, "utf-8")
    code = "import get_pip; print(get_pip.index_url())"
    plain = {"HOME": str(tmp_path), "PIP_CONFIG_FILE": str(tmp_path / "pip.conf"), "PATH": os.environ["PATH"]}
    asked = subprocess.run(
        [sys.executable, "-c", code],
        env=plain | {"PYTHONPATH": str(ROOT / "tools")} | environment,
        capture_output=True,
        text=True,
        timeout=30,
        check=True,
    )
    assert asked.stdout.strip() == index


def test_make_run_names_the_build_in_one_line_on_standard_error(tmp_path):
    commands = tmp_path / ".venv" / "bin"
    commands.mkdir(parents=True)
    for name, words in {"python": f'exec "{sys.executable}" "$@"', "rafka": 'echo "$1"'}.items():
        (commands / name).write_text(f"#!/bin/sh\n{words}\n", "utf-8")
        (commands / name).chmod(0o755)
    built = "--old-file", ".venv/.runs", "C_MODULE="
    done = subprocess.run(
        ["make", "--silent", "--file", ROOT / "Makefile", *built, "run"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(ROOT), "RAFKA_PURE": "1", "MAKEFLAGS": ""},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert done.stdout == "run\n"
    assert done.stderr == "build: pure; C module: not in use (RAFKA_PURE is set)\n"
