"""Finds SCRAM credentials and delegation tokens in the image, which keeps their records verbatim."""

from rafka.core.metadata.image import Image
from rafka.core.stored.delegation_token_record import DelegationTokenRecord
from rafka.core.stored.user_scram_credential_record import UserScramCredentialRecord


def scram_credential(image: Image, name: str, mechanism: int) -> UserScramCredentialRecord | None:
    """Return a user's credential for a mechanism, given by its number."""
    found = image.carried.get((UserScramCredentialRecord.API_KEY, name, mechanism))
    return found if isinstance(found, UserScramCredentialRecord) else None


def scram_credentials(image: Image) -> list[UserScramCredentialRecord]:
    """Return all credentials."""
    return [one for one in image.carried.values() if isinstance(one, UserScramCredentialRecord)]


def token_by_id(image: Image, token_id: str) -> DelegationTokenRecord | None:
    """Return a token, which may have expired."""
    found = image.carried.get((DelegationTokenRecord.API_KEY, token_id))
    return found if isinstance(found, DelegationTokenRecord) else None


def delegation_tokens(image: Image) -> list[DelegationTokenRecord]:
    """Return all tokens, including expired ones that are not yet removed."""
    return [one for one in image.carried.values() if isinstance(one, DelegationTokenRecord)]


def has_expired(token: DelegationTokenRecord, wall_ms: int) -> bool:
    """Whether a token can no longer be used or renewed."""
    return min(token.expiration_timestamp, token.max_timestamp) <= wall_ms
