"""Decides which keys a topic is encrypted with, and keeps nodes that cannot encrypt away from such topics.

A topic's setting ENCRYPTION_KEY names the key for new records. A key's id is its name, a colon and a fingerprint.
The setting KEY_IDS lists the ids of all keys that the topic's records may need, the current one first.

A node that is set up for encryption registers the feature ENCRYPTION_FEATURE, and one more feature for each of its
key ids. These features are never finalized. From them the controller can see that all brokers have the same key,
without having the key itself. It then records the key's id in the topic's settings. A broker that registers later
compares those ids with its keys before it opens a log.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.combinations import TopicKind, TopicOperation, conflicts_of
from rafka.core.config.remote.store import STORE_URL
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.security.encryption import (
    ALLOW_MISSING,
    ENCRYPTION_KEY,
    KEY_FILE,
    KEY_IDS,
    KEYS,
    key_name,
    parse_keys,
    uses_encryption,
)
from rafka.core.config.setting import entries
from rafka.core.config.settings import Settings
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.features import ADVERTISED_FEATURES, ENCRYPTION_FEATURE, STORE_FEATURE, Range
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from rafka.core.record.encryption import NO_KEYS, Keyring
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.tenant.names import prefix_of, tenant_name

TOPIC_KEYS_MAX: Final = 256
_KEY_FEATURE: Final = f"{ENCRYPTION_FEATURE}.key."
_TOPICS_NAMED: Final = 3
_PERMANENT: Final = conflicts_of({TopicKind.ENCRYPTED}, TopicOperation.ENCRYPTION_OFF)[0].reason
"""The error message for an attempt to switch encryption off."""


def keyring_of(settings: Settings) -> Keyring:
    """Return a node's keys."""
    keys = settings.secrets.get(KEYS)
    return NO_KEYS if keys is None else Keyring(parse_keys(entries(keys.reveal())))


def registered_features(settings: Settings) -> Mapping[str, Range]:
    """Return the features of a node's registration."""
    features = dict(ADVERTISED_FEATURES)
    if settings.membership.is_clustered:
        from rafka.core.metadata.configs.protections import protection_features

        features |= protection_features(settings)
    if STORE_URL in settings.given:
        features[STORE_FEATURE] = (0, 1)
    if not uses_encryption(settings.given):
        return features
    keys = (_KEY_FEATURE + key_id for key_id in keyring_of(settings).ids.values())
    return features | dict.fromkeys((ENCRYPTION_FEATURE, *keys), (0, 1))


def missing_keys(image: Image, keyring: Keyring) -> list[str]:
    """Describe each key that a topic needs and the keyring lacks."""
    needed = grouped(
        (key_id, topic)
        for topic, overrides in image.topic_configs.items()
        for key_id in entries(overrides.get(KEY_IDS, ""))
    )
    problems = []
    for key_id in keyring.missing(needed):
        topics, other = needed[key_id], keyring.ids.get(key_name(key_id))
        more = f" and {len(topics) - _TOPICS_NAMED} more" if len(topics) > _TOPICS_NAMED else ""
        state = "is missing" if other is None else f"differs from this broker's {other}"
        problems.append(f"the encryption key {key_id} of {', '.join(topics[:_TOPICS_NAMED])}{more} {state}")
    return problems


def with_encryption(
    topic: str, own: Mapping[str, str], context: ControllerContext
) -> dict[str, str] | Refusal:
    """Return the wanted overrides of a new or existing topic, with the key that it inherits and its key ids."""
    before = context.image.own_config(topic)
    name = _key_of_topic(topic, own.get(ENCRYPTION_KEY, ""), context)
    if isinstance(name, Refusal):
        return name
    others = {key: text for key, text in own.items() if key not in (ENCRYPTION_KEY, KEY_IDS)}
    if not name:
        return _invalid(f"{KEY_IDS} needs {ENCRYPTION_KEY}.") if own.get(KEY_IDS) else others
    previous_ids = entries(before.get(KEY_IDS, ""))
    current = (
        previous_ids[0]
        if previous_ids and name == before.get(ENCRYPTION_KEY)
        else _shared_key_id(name, context)
    )
    if isinstance(current, Refusal):
        return current
    # A request may shorten KEY_IDS, to retire old keys. `node/config/key_retirement.py` has checked the records.
    kept = entries(own[KEY_IDS]) if own.get(KEY_IDS) else previous_ids
    if not {current, *previous_ids}.issuperset(kept):
        return _invalid(f"Only the controller adds to {KEY_IDS}: set {ENCRYPTION_KEY} instead.")
    # Brokers write with the previous key until they learn of the change, so it cannot be retired yet.
    settings = _key_settings(current, *previous_ids[:1], *kept)
    return settings if isinstance(settings, Refusal) else others | settings


def tenant_key_records(
    prefix: str, before: str | None, after: str | None, context: ControllerContext
) -> list[Message] | Refusal:
    """Return the records that apply a change of a tenant's key to its topics."""
    if after == before:
        return []
    current = _invalid(_PERMANENT) if after is None else _shared_key_id(after, context)
    if isinstance(current, Refusal):
        return current
    records: list[Message] = []
    for topic in context.image.topics:
        if topic.startswith(prefix):
            settings = _key_settings(current, *entries(context.image.own_config(topic).get(KEY_IDS, "")))
            if isinstance(settings, Refusal):
                return settings
            records += (
                ConfigRecord(resource_type=TOPIC, resource_name=topic, name=name, value=text)
                for name, text in settings.items()
            )
    return records


def _key_of_topic(topic: str, asked: str, context: ControllerContext) -> str | Refusal:
    """Return the name of the key that a topic must use, or "" for none. `asked` is the name in the request."""
    from rafka.core.metadata.configs.protections import default_key

    image = context.image
    if topic in INTERNAL_TOPICS:
        return _invalid("An internal topic cannot be encrypted.") if asked else ""
    default = "" if topic in image.topics else default_key(image, context.settings)
    before = image.own_config(topic).get(ENCRYPTION_KEY, "")
    if prefix := prefix_of(topic):  # a tenant must not use, or learn of, the keys of others
        name = image.tenant_configs.get(tenant_name(prefix), {}).get(ENCRYPTION_KEY) or before or default
        return name if asked in ("", name) else _invalid(f"{ENCRYPTION_KEY} is set for the whole tenant.")
    if before and not asked:
        return _invalid(_PERMANENT)
    return asked or default


def _key_settings(current: str, *older: str) -> dict[str, str] | Refusal:
    ids = dict.fromkeys((current, *older))
    if len(ids) > TOPIC_KEYS_MAX:
        return _invalid(f"A topic has at most {TOPIC_KEYS_MAX} keys: remove unused ones from {KEY_IDS}.")
    return {ENCRYPTION_KEY: key_name(current), KEY_IDS: ",".join(ids)}


def _shared_key_id(name: str, context: ControllerContext) -> str | Refusal:
    """Return the id of the key that every registered broker has under a name."""
    from rafka.core.metadata.capabilities import ENCRYPTION

    image = context.image
    for node_id in (*image.brokers, *image.controllers, *context.voters):
        node = image.brokers.get(node_id) or image.controllers.get(node_id)
        if node is None or not ENCRYPTION.is_in(node.features):
            setting = KEY_FILE if node_id in image.brokers else f"{ALLOW_MISSING}=true"
            return _invalid(
                f"Node {node_id} cannot serve encrypted topics: run Rafka with {setting} on it, or unregister it."
            )
    holders: dict[str, int] = {}
    start = f"{_KEY_FEATURE}{name}:"
    for node_id, broker in image.brokers.items():
        feature = next((candidate for candidate in broker.features if candidate.startswith(start)), None)
        if feature is None:
            return _invalid(f"Broker {node_id} has no key named {name}: add it, and restart the broker.")
        holders.setdefault(feature.removeprefix(_KEY_FEATURE), node_id)
    if len(holders) > 1:
        first, second, *_ = holders.values()
        return _invalid(f"Brokers {first} and {second} have different keys named {name}: copy one to all.")
    return next(iter(holders), None) or _invalid("No broker is registered, so no key is known.")


def _invalid(message: str) -> Refusal:
    return Refusal(ErrorCode.INVALID_CONFIG, message)
