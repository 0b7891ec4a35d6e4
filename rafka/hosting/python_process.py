"""Starts this Python in a child process."""

import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from typing import Any


def start_python(
    arguments: Sequence[str], environment: Mapping[str, str] = os.environ, **options: Any
) -> "subprocess.Popen[bytes]":
    """Start a child interpreter with this process's import path. `options` go to Popen. Raises OSError.

    Without PYTHONSAFEPATH, `python -m` and `-c` would put the current directory first, where a user's `secrets.py`
    hides the standard module. The child gets its own session, so that Ctrl-C reaches only the parent, which then
    stops the child cleanly.
    """
    variables = {**environment, "PYTHONSAFEPATH": "1", "PYTHONPATH": os.pathsep.join(sys.path)}
    return subprocess.Popen(  # noqa: S603 – this Python, with our own arguments
        [sys.executable, *arguments], env=variables, start_new_session=True, **options
    )
