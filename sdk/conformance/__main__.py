"""Checks an SDK for Rafka's native protocol through its driver. sdk/conformance/README.md has the contract."""

import argparse
import inspect
import sys
import time
from collections.abc import Callable
from contextlib import closing

from sdk.conformance.checks import (
    appending,
    broken,
    cluster,
    compressing,
    connecting,
    groups,
    reading,
    security,
    vectors,
)
from sdk.conformance.kit import Kit


def all_checks() -> dict[str, Callable[[Kit], None]]:
    """Return the checks by name, the simplest first."""
    return {
        f"{module.__name__.rpartition('.')[2]}: {name.removeprefix('check_').replace('_', ' ')}": check
        for module in (
            vectors,
            connecting,
            appending,
            reading,
            groups,
            compressing,
            broken,
            security,
            cluster,
        )
        for name, check in vars(module).items()
        if name.startswith("check_") and inspect.isfunction(check)
    }


def main() -> int:
    """Print a line for each check. Return 0 if all pass, 1 if one fails, and 2 for a wrong command line."""
    parser = argparse.ArgumentParser(prog="python -m sdk.conformance", description=__doc__)
    parser.add_argument(
        "--only", action="append", metavar="WORD", help="run the checks whose names contain it"
    )
    parser.add_argument("driver", nargs="+", help="the driver's command line, after --")
    arguments = parser.parse_args()
    words = arguments.only or [""]
    checks = {name: check for name, check in all_checks().items() if any(word in name for word in words)}
    if not checks:
        parser.error("no check has such a name; these exist:\n  " + "\n  ".join(all_checks()))
    try:
        kit = Kit(arguments.driver)
    except OSError as error:
        parser.error(f"cannot start the driver {arguments.driver[0]}: {error.strerror}")
    passed = 0
    with closing(kit):
        for name, check in checks.items():
            began, complaint = time.monotonic(), kit.run(check)
            verdict = f"{'FAIL' if complaint else 'ok':4} {time.monotonic() - began:5.2f} s  {name}"
            passed += not complaint
            print(f"{verdict}\n{'':14}{complaint}" if complaint else verdict, flush=True)  # noqa: T201
    print(f"{passed} of {len(checks)} checks passed")  # noqa: T201
    return 0 if passed == len(checks) else 1


if __name__ == "__main__":
    sys.exit(main())
