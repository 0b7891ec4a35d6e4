"""Refuses the variable RAFKA_COMPATIBILITY, with which releases up to 0.5.0 gave an earlier release's answers."""

import os

from rafka.core.errors import RafkaError


def refuse_compatibility_variable() -> None:
    """Raise RafkaError if the variable asks for answers that are gone. To ignore it would silently change results."""
    version = os.environ.get("RAFKA_COMPATIBILITY", "").strip()
    if version.removesuffix(".0") in ("0.1", "0.2", "0.3", "0.4"):
        raise RafkaError(
            f"RAFKA_COMPATIBILITY is {version}, but Rafka no longer gives the answers of that release:"
            " follow the steps for this variable in CHANGELOG.md, and then unset it"
        )
