"""The environment variables with which `obstore` fills in what the settings of an S3 store leave out.

They cannot simply be ignored: a store that relies on one for its endpoint would then be looked for at Amazon.
"""

import os
from collections.abc import Mapping

from rafka.core.config.remote import store as names

ENDPOINT_VARIABLES = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
TOKEN_VARIABLES = ("AWS_SESSION_TOKEN", "AWS_TOKEN")


def has_foreign_token(access_key: str) -> bool:
    """Return whether the environment has a session token that belongs to another access key."""
    has_token = any(variable in os.environ for variable in TOKEN_VARIABLES)
    return has_token and os.environ.get("AWS_ACCESS_KEY_ID", access_key) != access_key


def environment_warnings(given: Mapping[str, str]) -> list[str]:
    """Return a sentence for each variable that stands in for a setting of a broker's live store or backup store."""
    stores = {names.STORE_PREFIX: given}
    if names.BACKUP_STORE_URL in given:
        stores[names.BACKUP_STORE_PREFIX] = names.backup_store_settings(given)
    return [
        f"{setting.replace(names.STORE_PREFIX, prefix)} is taken from the environment variable {variable}:"
        " set it yourself, or unset the variable"
        for prefix, store in stores.items()
        for variable, setting in _open_settings(store).items()
        if variable in os.environ
    ]


def _open_settings(store: Mapping[str, str]) -> dict[str, str]:
    """Return the settings that a store leaves to the environment, by variable."""
    settings: dict[str, str] = {}
    if not store[names.STORE_URL].startswith("s3://"):
        return settings
    if not store.get(names.STORE_ENDPOINT):
        settings |= dict.fromkeys(ENDPOINT_VARIABLES, names.STORE_ENDPOINT)
    token_sources = (names.STORE_SESSION_TOKEN, names.STORE_ROLE, names.STORE_CREDENTIALS_FILE)
    if not any(map(store.get, token_sources)) and not has_foreign_token(
        store.get(names.STORE_ACCESS_KEY, "")
    ):
        settings |= dict.fromkeys(TOKEN_VARIABLES, names.STORE_SESSION_TOKEN)
    return settings
