"""The settings, client and errors of an S3 bucket.

The credentials are always given explicitly, so the `obstore` library never searches the environment for any.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any

import attrs
from obstore.exceptions import (
    BaseError,
    InvalidPathError,
    NotSupportedError,
    PermissionDeniedError,
    UnauthenticatedError,
)
from obstore.store import S3Store

from rafka.core.config.security.secret import Secret
from rafka.formats.urls import url_problem
from rafka.objects.errors import BucketSettingError, ObjectStoreRefusal, ObjectStoreUnavailable

REFUSAL = re.compile(
    r"status code: (?:301|400|401|403|501)\b|InvalidAccessKeyId|SignatureDoesNotMatch|redirect without LOCATION"
)
CODE = re.compile(r"<Code>(\w+)</Code>")


@attrs.frozen(kw_only=True)
class BucketSettings:
    bucket: str
    prefix: str = ""
    """A folder of the bucket."""
    access_key: str | Secret
    secret_key: Secret
    session_token: Secret | None = None
    region: str = "us-east-1"
    endpoint: str | None = None
    """The URL of a store other than Amazon's."""
    ca_file: Path | None = None
    """One more authority to trust, in PEM."""

    def __attrs_post_init__(self) -> None:
        check_place(self.bucket, self.prefix, self.endpoint)
        if not re.fullmatch(r"[\w-]+", self.region, re.ASCII):
            raise BucketSettingError("region", 'expected a name such as "eu-west-1"')
        for name, text in self._credentials().items():
            if not re.fullmatch(r"[ -~]+", text):
                raise BucketSettingError(
                    name.removesuffix("_id").replace("secret_access", "secret"), "expected ASCII text"
                )

    def _credentials(self) -> dict[str, str]:
        credentials = {
            "access_key_id": self.access_key,
            "secret_access_key": self.secret_key,
            "session_token": self.session_token,
        }
        return {
            name: credential if isinstance(credential, str) else credential.reveal()
            for name, credential in credentials.items()
            if credential is not None
        }

    def store(self, timeout: timedelta = timedelta(minutes=30), retries: int = 2) -> S3Store:
        """Return a client. It retries only briefly, because its callers have their own retries. Raises
        ObjectStoreRefusal.
        """
        config: Any = self._credentials() | {"region": self.region}
        options: Any = {"timeout": timeout, "read_timeout": timedelta(seconds=60)}
        if self.endpoint is not None:
            # `aws_endpoint_url_s3` is set too, because its environment variable would override `endpoint`.
            config["endpoint"] = config["aws_endpoint_url_s3"] = self.endpoint.rstrip("/")
            options["allow_http"] = self.endpoint.startswith("http:")
        try:
            if self.ca_file is not None:
                options["root_certificate"] = self.ca_file.read_bytes()
            return S3Store(
                self.bucket,
                prefix=self.prefix.strip("/") or None,
                config=config,
                client_options=options,
                retry_config={"max_retries": retries, "retry_timeout": timedelta(seconds=10)},
            )
        except (OSError, ValueError, BaseError) as error:
            raise ObjectStoreRefusal(f"cannot make a client for the bucket: {summary(error)}") from error


def check_place(bucket: str, prefix: str, endpoint: str | None) -> None:
    """Raise BucketSettingError unless these can name a folder in any cloud."""
    if not re.fullmatch(r"[\w.-]{1,255}", bucket, re.ASCII):
        raise BucketSettingError("bucket", "expected the name alone; a folder goes into prefix")
    parts = prefix.strip("/").split("/") if prefix.strip("/") else []
    if not prefix.isprintable() or any(part in ("", ".", "..") for part in parts):
        raise BucketSettingError("prefix", 'expected folders with "/" between them')
    if endpoint is not None and (problem := url_problem(endpoint)):
        raise BucketSettingError("endpoint", problem)


def summary(error: Exception) -> str:
    """Return the library's message without its dump of causes, and without an answer's echo of the request."""
    text, code = str(error), CODE.search(str(error))
    return " ".join(re.split(r"Debug source:|<\?xml|<Error>", text)[0].split()) + (
        f" {code[1]}" if code else ""
    )


def is_refusal(error: Exception) -> bool:
    """Whether an error of the library is permanent: it would recur until a person acts."""
    by_type = isinstance(error, PermissionDeniedError | UnauthenticatedError | NotSupportedError)
    return bool(by_type or REFUSAL.search(str(error))) and "RequestTimeout" not in str(error)


@contextmanager
def store_errors() -> Iterator[None]:
    """Raise ObjectStoreRefusal for a refusal of the store, and ObjectStoreUnavailable for its other failures."""
    try:
        yield
    except InvalidPathError as error:
        raise ObjectStoreRefusal(
            f"{summary(error)}: rename that object, or set a prefix without it"
        ) from error
    except (BaseError, FileNotFoundError) as error:
        if is_refusal(error):
            raise ObjectStoreRefusal(
                f"the store refuses; check the keys and the region: {summary(error)}"
            ) from error
        raise ObjectStoreUnavailable(f"the store: {summary(error)}") from error


def check_bucket(settings: BucketSettings) -> None:
    """List the bucket's first objects. Raises ObjectStoreRefusal and ObjectStoreUnavailable."""
    with store_errors():
        next(iter(settings.store().list(chunk_size=1)), None)
