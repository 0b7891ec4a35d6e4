"""Validates a topic's overrides and describes its settings for CreateTopics (KIP-525).

The overrides are the settings that are set on the topic itself. A check returns a `Refusal`, an error code with a
message, instead of raising.
"""

from collections.abc import Mapping

from rafka.core.api.create_topics_response import CreatableTopicConfigs
from rafka.core.config.resolve import Layers, effective, inherited_values
from rafka.core.config.security.encryption import ENCRYPTION_KEY, KEY_IDS
from rafka.core.config.setting import Setting, nearest
from rafka.core.config.sources import DYNAMIC_TOPIC
from rafka.core.config.topic import MIRROR_MARKS, SHOWN_IF_SET, TOPIC_SETTINGS, check_together
from rafka.core.errors import ConfigError, ErrorCode
from rafka.core.metadata.configs.encryption import with_encryption
from rafka.core.metadata.configs.receipts import refusal_of_receipts
from rafka.core.metadata.configs.topic_bounds import bounded_configs
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.topics.holds import refusal_of_tenant_hold, with_stored_hold
from rafka.core.metadata.topics.kinds import refusal_of_kinds


def checked(topic: str, given: Mapping[str, str], context: ControllerContext) -> dict[str, str] | Refusal:
    """Validate a topic's overrides and return their canonical values."""
    from rafka.core.metadata.capabilities import topic_refusal
    from rafka.core.metadata.configs.tiering import refusal_of_tiering
    from rafka.core.metadata.topics.restores import refusal_of_restore

    before = context.image.own_config(topic)
    overrides = parsed(given, TOPIC_SETTINGS, "topic")
    overrides = overrides if isinstance(overrides, Refusal) else with_stored_hold(overrides, before)
    overrides = (
        overrides if isinstance(overrides, Refusal) else bounded_configs(topic, overrides, context.image)
    )
    if isinstance(overrides, Refusal):
        return overrides
    # These settings mark a topic as a mirror of another cluster's, and only the controller writes them. A request
    # that replaces all overrides may leave them out.
    for name in MIRROR_MARKS:
        if overrides.get(name, before.get(name)) != before.get(name):
            return Refusal(ErrorCode.INVALID_CONFIG, f"Only `rafka mirror` changes {name}.")
    overrides |= {name: before[name] for name in MIRROR_MARKS if name in before}
    try:
        check_together(overrides, effective(overrides, context.image.layers()))
    except ConfigError as error:
        return refused(error)
    # Each feature checks its own settings. Then the features must go together, and all nodes must support them.
    refusal = refusal_of_receipts(topic, overrides) or refusal_of_tiering(topic, overrides, context)
    refusal = refusal or refusal_of_restore(topic, overrides, context.image)
    refusal = refusal or refusal_of_tenant_hold(topic, overrides, context)
    refusal = refusal or refusal_of_kinds(overrides) or topic_refusal(topic, overrides, context)
    return refusal or with_encryption(topic, overrides, context)


def parsed(
    given: Mapping[str, str], settings: Mapping[str, Setting], resource: str
) -> dict[str, str] | Refusal:
    """Return the canonical value of each override. `resource` names the type of resource in error messages."""
    overrides: dict[str, str] = {}
    for name, text in given.items():
        if name not in settings:
            hint = nearest(name, settings)
            what = f"Unknown {resource} config name: {name}" + (f" ({hint})" if hint else "")
            return Refusal(ErrorCode.INVALID_CONFIG, what)
        try:
            overrides[name] = settings[name].parse(text)
        except ConfigError as error:
            return refused(error)
    return overrides


def refused(error: ConfigError) -> Refusal:
    """Convert a ConfigError to a refusal in Kafka's wording."""
    return Refusal(
        ErrorCode.INVALID_CONFIG, f"Invalid value {error.value} for configuration {error.key}: {error.why}"
    )


def created_configs(own: Mapping[str, str], layers: Layers) -> list[CreatableTopicConfigs]:
    """Return every setting of a new topic with its value and source. Encryption settings appear only if they are
    set.
    """
    values = dict(inherited_values(own, layers)) | {name: (text, DYNAMIC_TOPIC) for name, text in own.items()}
    for name in {ENCRYPTION_KEY, KEY_IDS, *SHOWN_IF_SET}.difference(own):
        del values[name]
    return [
        CreatableTopicConfigs(name=name, value=text, config_source=source)
        for name, (text, source) in values.items()
    ]
