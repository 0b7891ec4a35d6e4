"""Turns the warnings about dangerous changes into refusals, if the cluster or the user asks for that."""

import os
from typing import Final

from rafka.client.network.topology import Topology
from rafka.client.script import Steps, call
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.config.security.authorization import STRICT_MODE
from rafka.core.errors import RafkaError
from rafka.core.metadata.features import is_in_strict_mode, versions_request
from rafka.operations.session import ClusterSession

STRICT_VARIABLE: Final = "RAFKA_REFUSE_UNSAFE"


class UnsafeChange(RafkaError):
    """A change that is refused because the cluster or the user has asked for refusals in place of warnings."""


def is_strict(_: Topology) -> Steps[bool]:
    """Ask whether dangerous changes are refused."""
    return _is_variable_set() or is_in_strict_mode((yield from call(versions_request(), ApiVersionsResponse)))


def unsafe_refusal(topology: Topology, dangers: list[str]) -> Steps[str | None]:
    """Return why a change with these dangers is refused, or None if it may be made with warnings."""
    if not dangers or not (yield from is_strict(topology)):
        return None
    cause = f"{STRICT_VARIABLE} is set" if _is_variable_set() else f"the cluster has {STRICT_MODE}=true"
    return f"{'; '.join(dangers)} (refused because {cause})"


def tolerated(session: ClusterSession, dangers: list[str]) -> list[str]:
    """Return the dangers of a change that is accepted outside strict mode, for warnings. Raises UnsafeChange."""
    if refusal := session.perform(unsafe_refusal, dangers):
        raise UnsafeChange(refusal)
    return dangers


def _is_variable_set() -> bool:
    return os.environ.get(STRICT_VARIABLE, "").lower() not in ("", "0", "false")
