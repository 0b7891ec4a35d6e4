"""The variable RAFKA_COMPATIBILITY, which selects an earlier release's answers where later releases give other ones.

docs/operate/upgrading.md lists these differences. Defaults no longer change, so the list does not grow.
"""

import os
from typing import Final

from rafka.core.errors import RafkaError
from rafka.core.metadata.features import RELEASE, RELEASE_0_2, RELEASE_0_3, RELEASE_COMMITS, release_text

VARIABLE: Final = "RAFKA_COMPATIBILITY"


def selected_release() -> int | None:
    """Return the release that the variable names, or None if it is not set. Raises RafkaError."""
    version = os.environ.get(VARIABLE, "").strip()
    if not version:
        return None
    releases = {release_text(release): release for release in (*RELEASE_COMMITS, RELEASE)}
    release = releases.get(version) or releases.get(f"{version}.0")
    if release is None:
        raise RafkaError(f"{VARIABLE} is {version!r}: unset it, or choose one of {', '.join(releases)}")
    return release


def behaves_like_0_1() -> bool:
    """Whether the user has selected the behavior of release 0.1.0. Raises RafkaError."""
    return (selected_release() or RELEASE) < RELEASE_0_2


def behaves_like_0_2() -> bool:
    """Whether the user has selected the behavior of release 0.2.0 or an earlier one. Raises RafkaError."""
    return (selected_release() or RELEASE) <= RELEASE_0_2


def behaves_like_0_3() -> bool:
    """Whether the user has selected the behavior of release 0.3.0 or an earlier one. Raises RafkaError."""
    return (selected_release() or RELEASE) <= RELEASE_0_3


def selected_broker_defaults() -> dict[str, str]:
    """Return the broker settings whose defaults the variable changes. Raises RafkaError."""
    from rafka.core.config.log import UNPACK_BYTES_HIGH, UNPACK_LIMIT

    return {UNPACK_LIMIT: str(UNPACK_BYTES_HIGH)} if behaves_like_0_1() else {}
