import os
import socket
import subprocess
import sys
from textwrap import dedent

import pytest

import rafka.testing
from tests.client.interfaces import QUICK_GROUPS


@pytest.fixture(scope="module")
def module_broker():
    with rafka.testing.broker(settings=QUICK_GROUPS, native=True) as running:
        yield running


@pytest.fixture
def closed_address():
    """An address that refuses connections. Its port stays bound, so that no other process can listen there."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{closed.getsockname()[1]}"


@pytest.fixture
def write_app(live, own, tmp_path):
    """Write `app.py`, which knows the broker's addresses as KAFKA and NATIVE, and the test's TOPIC."""

    def write(*parts):
        header = f"import os, signal, sys\nKAFKA, NATIVE, TOPIC = {(live.bootstrap, live.native, own)!r}"
        imports = "from rafka import client, native"
        (tmp_path / "app.py").write_text("\n".join([header, imports, *map(dedent, parts)]))

    return write


@pytest.fixture
def run_app(write_app, tmp_path):
    def run(*parts, exit_code=0):
        write_app(*parts)
        # Python 3.12 and later warn of every fork of a process with threads.
        environment = os.environ | {"PYTHONWARNINGS": "ignore::DeprecationWarning"}
        result = subprocess.run(
            [sys.executable, "app.py"],
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
            timeout=90,
        )
        assert result.returncode == exit_code, result.stderr
        return result

    return run
