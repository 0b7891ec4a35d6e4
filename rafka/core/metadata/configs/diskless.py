"""The controller's rules for the settings of a diskless topic, whose records are written to the object store."""

from collections.abc import Mapping

from rafka.core.config.remote.store import STORE_URL
from rafka.core.config.remote.tiering import COPY_DISABLE, DISKLESS, IS_TIERED, is_diskless
from rafka.core.config.topic import RECEIPTS
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, Refusal


def refusal_of_diskless(topic: str, own: Mapping[str, str], context: ControllerContext) -> Refusal | None:
    """Return an error if `own`, the new overrides of a topic that is or would become diskless, are not allowed."""
    image = context.image
    if topic in image.topics and is_diskless(own) != is_diskless(image.own_config(topic)):
        message = f"{DISKLESS} cannot change once a topic exists: create another topic, and copy the records."
    elif STORE_URL not in context.settings.given:
        message = f"{DISKLESS}=true needs an object store: start every node with {STORE_URL}."
    elif own.get(IS_TIERED) == "false" or own.get(COPY_DISABLE) == "true":
        message = f"A diskless topic is always tiered: remove {IS_TIERED}=false and {COPY_DISABLE}=true."
    elif own.get(RECEIPTS) == "on":
        message = "A diskless topic cannot have receipts, whose hash trees are kept on the replicas' disks."
    else:
        return None
    return Refusal(ErrorCode.INVALID_CONFIG, message)
