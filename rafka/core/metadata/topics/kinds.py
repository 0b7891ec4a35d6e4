"""The controller's refusals of what the table of combinations forbids (`config/combinations.py`)."""

from collections.abc import Collection, Mapping

from rafka.core.config.combinations import TopicKind, TopicOperation, conflicts_of
from rafka.core.config.topic import MIRROR_NAME, MIRROR_STATE, STOPPING, kinds_in
from rafka.core.metadata.decision import Refusal
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.fork_origins import fork_origin
from rafka.core.tenant.names import visible_name


def refusal_of_combination(
    kinds: Collection[TopicKind], operation: TopicOperation | None = None, topic: str = "", mirror: str = ""
) -> Refusal | None:
    """Refuse an operation on a topic of these kinds or, without an operation, these kinds in one topic."""
    for conflict in conflicts_of(kinds, operation):
        # A request is judged by what it does, and not by kinds that the topic already has together.
        is_relevant = operation in (None, conflict.first, conflict.second)
        if is_relevant and conflict.code is not None:
            return Refusal(conflict.code, conflict.explain(topic, mirror))
    return None


def refusal_of_operation(topic: str, operation: TopicOperation, image: Image) -> Refusal | None:
    """Refuse an operation that an existing topic's kinds forbid."""
    overrides = image.own_config(topic)
    kinds = kinds_in(overrides)
    if fork_origin(image, topic) is not None:
        kinds.add(TopicKind.FORK)
    return refusal_of_combination(kinds, operation, visible_name(topic), overrides.get(MIRROR_NAME, ""))


def refusal_of_kinds(overrides: Mapping[str, str]) -> Refusal | None:
    """Refuse the wanted overrides of a topic if they give it kinds that do not go together."""
    kinds = kinds_in(overrides)
    if overrides.get(MIRROR_STATE) == STOPPING:  # the mirror will not truncate this log again
        kinds.remove(TopicKind.MIRRORED)
    return refusal_of_combination(kinds)
