"""Finds SCRAM credentials, delegation tokens and revocations in the metadata image.

The image keeps their records verbatim in `Image.carried`, by key (`opaque_records.py`). A revocation ends all
sessions that a user has at that moment.
"""

from collections.abc import Collection
from typing import Final

from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.metadata.opaque_records import USER, EntityKey, config_key
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.delegation_token_record import DelegationTokenRecord
from rafka.core.stored.remove_delegation_token_record import RemoveDelegationTokenRecord
from rafka.core.stored.user_scram_credential_record import UserScramCredentialRecord

REVOKED_AT: Final = "revoked.at.ms"


def scram_key(name: str, mechanism: int) -> EntityKey:
    """Return the key of a user's credential in `Image.carried`."""
    return UserScramCredentialRecord.API_KEY, name, mechanism


def token_key(token_id: str) -> EntityKey:
    """Return the key of a token in `Image.carried`."""
    return DelegationTokenRecord.API_KEY, token_id


def revocation_key(principal: str) -> EntityKey:
    """Return the key of a user's last revocation in `Image.carried`."""
    return config_key(USER, principal, REVOKED_AT)


def revoked_at_ms(image: Image, principal: str) -> int:
    """Return the wall time of a user's last revocation; 0: it has none."""
    record = image.carried.get(revocation_key(principal))
    return int(record.value or 0) if isinstance(record, ConfigRecord) else 0


def scram_credential(image: Image, name: str, mechanism: int) -> UserScramCredentialRecord | None:
    """Return a user's credential for a mechanism, given by its number."""
    record = image.carried.get(scram_key(name, mechanism))
    return record if isinstance(record, UserScramCredentialRecord) else None


def scram_credentials(image: Image) -> list[UserScramCredentialRecord]:
    """Return all credentials."""
    return [record for record in image.carried.values() if isinstance(record, UserScramCredentialRecord)]


def token_by_id(image: Image, token_id: str) -> DelegationTokenRecord | None:
    """Return a token, which may have expired."""
    record = image.carried.get(token_key(token_id))
    return record if isinstance(record, DelegationTokenRecord) else None


def delegation_tokens(image: Image) -> list[DelegationTokenRecord]:
    """Return all tokens, including expired ones that are not yet removed."""
    return [record for record in image.carried.values() if isinstance(record, DelegationTokenRecord)]


def token_removals(image: Image, principals: Collection[str]) -> list[Message]:
    """Return the records that remove the tokens that these users own or have requested, and so know the secret of."""
    return [
        RemoveDelegationTokenRecord(token_id=token.token_id)
        for token in (delegation_tokens(image) if principals else ())
        if token.owner in principals or token.requester in principals
    ]


def has_expired(token: DelegationTokenRecord, wall_ms: int) -> bool:
    """Whether a token can no longer be used or renewed."""
    return min(token.expiration_timestamp, token.max_timestamp) <= wall_ms
