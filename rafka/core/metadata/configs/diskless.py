"""The controller's rules for the settings of a diskless topic, whose records are written to the object store.

A topic cannot become diskless or stop being so, and a diskless topic is always tiered. `refusal_of_operation` and
`refusal_of_combination` supply the errors, from the table of operations that each kind of topic forbids.
"""

from collections.abc import Mapping

from rafka.core.config.combinations import TopicKind, TopicOperation
from rafka.core.config.remote.store import STORE_URL
from rafka.core.config.remote.tiering import COPY_DISABLE, DISKLESS, IS_TIERED, is_diskless
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.topics.kinds import refusal_of_combination, refusal_of_operation


def refusal_of_diskless(topic: str, own: Mapping[str, str], context: ControllerContext) -> Refusal | None:
    """Return an error if `own`, the new overrides of a topic that is or would become diskless, are not allowed."""
    image = context.image
    if topic in image.topics and is_diskless(own) != is_diskless(image.own_config(topic)):
        switch = TopicOperation.DISKLESS_ON if is_diskless(own) else TopicOperation.DISKLESS_OFF
        return refusal_of_operation(topic, switch, image)
    if STORE_URL not in context.settings.given:
        message = f"{DISKLESS}=true needs an object store: start every node with {STORE_URL}."
        return Refusal(ErrorCode.INVALID_CONFIG, message)
    if own.get(IS_TIERED) == "false" or own.get(COPY_DISABLE) == "true":
        return refusal_of_combination({TopicKind.DISKLESS}, TopicOperation.TIERING_OFF)
    return None
