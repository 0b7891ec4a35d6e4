"""The controller's refusals to delete the records of a topic that has `legal.hold=preserve`.

The brokers enforce the rest of the hold themselves: they apply no retention and no compaction, and refuse trims
(`LogConfig.is_preserved`). `erasures.py` refuses erasures under any hold.
"""

from collections.abc import Iterable, Mapping

from rafka.core.config.topic import LEGAL_HOLD, NO_ERASURE, PRESERVE, is_preserved
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.image import Image
from rafka.core.tenant.names import visible_name


def preservation_refusal(topic: str) -> Refusal:
    """Return the error for a request that would delete records of a preserved topic."""
    return Refusal(
        ErrorCode.POLICY_VIOLATION,
        f"The topic {visible_name(topic)} has {LEGAL_HOLD}={PRESERVE}, so its records cannot be deleted. "
        f"To lift the hold, an authorized user must set {LEGAL_HOLD}=false.",
    )


def with_stored_hold(overrides: dict[str, str], before: Mapping[str, str]) -> dict[str, str] | Refusal:
    """Return a request's overrides with their hold in its stored form. A new hold must name its kind."""
    if overrides.get(LEGAL_HOLD) == "true" != before.get(LEGAL_HOLD):
        return Refusal(
            ErrorCode.INVALID_CONFIG,
            f"{LEGAL_HOLD}=true would let retention delete records. Set {LEGAL_HOLD}={PRESERVE} to keep them all, "
            f"or {LEGAL_HOLD}={NO_ERASURE} to refuse only erasures.",
        )
    return overrides | {LEGAL_HOLD: "true"} if overrides.get(LEGAL_HOLD) == NO_ERASURE else overrides


def refusal_of_removal(topics: Iterable[str], image: Image) -> Refusal | None:
    """Refuse to delete some topics if one of them is preserved."""
    for topic in topics:
        if is_preserved(image.own_config(topic)):
            return preservation_refusal(topic)
    return None


def refusal_of_tenant_hold(
    topic: str, after: Mapping[str, str], context: ControllerContext
) -> Refusal | None:
    """Refuse to let a tenant's client place or lift the hold, which overrides the tenant's ceilings and lifetime."""
    if context.client.tenant and is_preserved(after) != is_preserved(context.image.own_config(topic)):
        message = (
            f"Only the cluster's operator can place or lift {LEGAL_HOLD}={PRESERVE} on a tenant's topic."
        )
        return Refusal(ErrorCode.POLICY_VIOLATION, message)
    return None
