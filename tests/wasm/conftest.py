"""Fixtures that undo what wasmtime leaves behind."""

import gc

import pytest


@pytest.fixture(autouse=True)
def _own_cache(tmp_path_factory, monkeypatch):
    """wasmtime keeps what it has compiled in the user's cache, which tests leave alone."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.getbasetemp() / "cache"))


@pytest.fixture(autouse=True, scope="module")
def _closed_sandboxes():
    """Close the sandboxes that only a traceback's cycle keeps alive.

    Closing one makes its module trap with SIGILL. That would kill pytest during its last collection of garbage,
    because disabling faulthandler has then removed wasmtime's signal handler too.
    """
    yield
    gc.collect()
