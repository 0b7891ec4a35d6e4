"""The requests that set and remove SCRAM credentials (KIP-554). A request may name a user only once."""

from base64 import b32encode

from rafka.core.api.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from rafka.core.api.describe_user_scram_credentials_response import (
    CredentialInfo,
    DescribeUserScramCredentialsResponse,
)
from rafka.core.machine import Entropy
from rafka.core.security.sasl.scram import ITERATIONS_MIN, SCRAM_MECHANISMS


def new_password(entropy: Entropy) -> str:
    """Return a password of 160 random bits that needs no quotes in a shell or a file."""
    return b32encode(entropy.bytes(20)).decode().lower()


def upsertion(
    user: str,
    mechanism: str,
    password: str,
    entropy: Entropy,
    iterations: int = ITERATIONS_MIN,
    salt: bytes = b"",
) -> AlterUserScramCredentialsRequest:
    """Return the request that sets a password. It carries a salted hash, and not the password.

    The salt is random unless one is given.
    """
    scram, salt = SCRAM_MECHANISMS[mechanism], salt or entropy.bytes(24)
    salted = scram.salted_password(password, salt, iterations)
    change = ScramCredentialUpsertion(
        name=user, mechanism=scram.number, iterations=iterations, salt=salt, salted_password=salted
    )
    return AlterUserScramCredentialsRequest(upsertions=[change])


def deletion(user: str, mechanism: str) -> AlterUserScramCredentialsRequest:
    """Return the request that removes one credential."""
    change = ScramCredentialDeletion(name=user, mechanism=SCRAM_MECHANISMS[mechanism].number)
    return AlterUserScramCredentialsRequest(deletions=[change])


def credentials_by_user(
    response: DescribeUserScramCredentialsResponse,
) -> dict[str, dict[str, CredentialInfo]]:
    """Return each user's credentials by their mechanisms."""
    mechanisms = {scram.number: name for name, scram in SCRAM_MECHANISMS.items()}
    return {
        result.user: {
            mechanisms[credential.mechanism]: credential
            for credential in result.credential_infos
            if credential.mechanism in mechanisms
        }
        for result in response.results
        if not result.error_code
    }


def iterations_by_user(response: DescribeUserScramCredentialsResponse) -> dict[str, dict[str, int]]:
    """Return each user's mechanisms with their iterations."""
    return {
        user: {mechanism: credential.iterations for mechanism, credential in credentials.items()}
        for user, credentials in credentials_by_user(response).items()
    }
