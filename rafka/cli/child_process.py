"""The environment of the Python processes that commands start."""

import os
import sys


def same_import_path() -> dict[str, str]:
    """Return the variables that give a child this process's import path.

    `python -m` and `-c` would put the current directory first, where a user's `secrets.py` hides the standard one.
    """
    return {"PYTHONSAFEPATH": "1", "PYTHONPATH": os.pathsep.join(sys.path)}
