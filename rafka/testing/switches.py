"""The environment variables that set an option for every test broker and simulation of a process and its children."""

import os

LIKE_KAFKA = "RAFKA_TEST_LIKE_KAFKA"


def is_on(variable: str, argument: bool | None = None) -> bool:
    """Return the test's own argument, or the value of the environment variable if the argument is None."""
    if argument is not None:
        return argument
    return os.environ.get(variable, "").lower() not in ("", "0", "false", "no", "off")
