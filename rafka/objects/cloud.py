"""S3, Azure and Google Cloud as a broker's object store. The keys are always given, so none are searched for."""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any

from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError
from obstore.store import AzureStore, GCSStore, S3Store

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.remote import store as names
from rafka.core.config.security.secret import Secret
from rafka.core.events import Entry
from rafka.core.store.failures import StoreFailure
from rafka.objects.bucket import BucketSettings, check_place, is_refusal, summary
from rafka.objects.errors import ObjectStoreRefusal, StoreRequestError

PART_BYTES = 8 << 20
"""A larger object is uploaded in parts of this size, two at a time."""
_PAST_END = re.compile(r"status code: 416\b|but object was only \d+ bytes|bytes 0--1/0")
"""A range that begins at or past the object's end. The last two come from Azurite."""
_BY_TEXT = (
    (re.compile(r"NoSuchBucket|ContainerNotFound"), StoreFailure.DENIED),
    (re.compile(r"status code: 429\b|SlowDown|ServerBusy"), StoreFailure.THROTTLED),
    (re.compile(r"status code: 507\b|QuotaExceeded"), StoreFailure.FULL),
)


class CloudStore:
    """An `ObjectStore` in S3, Azure or Google Cloud.

    `place` is the bucket's name, optionally followed by a slash and a folder. `given` holds the broker's settings.
    The constructor raises ObjectStoreRefusal and BucketSettingError.
    """

    def __init__(self, scheme: str, place: str, given: Mapping[str, str]) -> None:
        for name in (
            (names.STORE_SECRET_KEY,) if scheme == "gs" else (names.STORE_ACCESS_KEY, names.STORE_SECRET_KEY)
        ):
            if not given.get(name):
                raise ObjectStoreRefusal(f"{scheme}:// needs {name}")
        given = {row.name: row.default for row in BROKER_SETTINGS.values() if row.default} | dict(given)
        bucket, _, prefix = place.partition("/")
        timeout = timedelta(milliseconds=int(given[names.STORE_TIMEOUT]))
        self._client = (
            _s3(bucket, prefix, given).store(timeout, retries=0)
            if scheme == "s3"
            else _other(scheme, bucket, prefix, given, timeout)
        )

    def put(self, name: str, chunks: Iterator[bytes], size: int, *, is_exclusive: bool) -> None:
        """Store an object. It is whole in memory only if it is small or exclusive."""
        with _errors(missing=StoreFailure.UNAVAILABLE):
            if is_exclusive or size <= PART_BYTES:
                mode: Any = "create" if is_exclusive else "overwrite"
                self._client.put(name, b"".join(chunks), mode=mode, use_multipart=False)
            else:
                self._client.put(name, chunks, use_multipart=True, chunk_size=PART_BYTES, max_concurrency=2)

    def get(self, name: str, position: int, length: int) -> bytes:
        """Read a range."""
        with _errors():
            try:
                return bytes(self._client.get_range(name, start=position, length=length))
            except BaseError as error:
                if _PAST_END.search(str(error)):
                    return b""
                raise

    def delete(self, names: Sequence[str]) -> Sequence[str]:
        """Delete objects. The library reports only the first failure of many, so then each is deleted alone."""
        try:
            with _errors():
                self._client.delete(list(names))
        except StoreRequestError as error:
            if error.failure is not StoreFailure.NOT_FOUND:
                raise
            if len(names) > 1:
                for name in names:
                    self.delete([name])
        return []

    def entries(self, folder: str, after: str, count: int) -> list[Entry]:
        """List objects. Some stores ignore the start of a listing."""
        listed: list[Entry] = []
        with _errors(missing=StoreFailure.DENIED):
            for page in self._client.list(folder or None, offset=after or None, chunk_size=count):
                listed += (
                    Entry(
                        metadata["path"],
                        metadata["size"],
                        False,
                        int(metadata["last_modified"].timestamp() * 1000),
                    )
                    for metadata in page
                    if metadata["path"] > after
                )
                if len(listed) >= count:
                    break
        return sorted(listed, key=lambda entry: entry.name)[:count]


def _s3(bucket: str, prefix: str, given: Mapping[str, str]) -> BucketSettings:
    token, ca_file = given.get(names.STORE_SESSION_TOKEN), given.get(names.STORE_CA_FILE)
    return BucketSettings(
        bucket=bucket,
        prefix=prefix,
        access_key=given[names.STORE_ACCESS_KEY],
        secret_key=Secret(given[names.STORE_SECRET_KEY]),
        session_token=Secret(token) if token else None,
        region=given[names.STORE_REGION],
        endpoint=given.get(names.STORE_ENDPOINT),
        ca_file=Path(ca_file) if ca_file else None,
    )


def _other(
    scheme: str, bucket: str, prefix: str, given: Mapping[str, str], timeout: timedelta
) -> S3Store | AzureStore | GCSStore:
    key, endpoint = given[names.STORE_SECRET_KEY], given.get(names.STORE_ENDPOINT)
    check_place(bucket, prefix, endpoint)
    options: Any = {"timeout": timeout, "allow_http": bool(endpoint and endpoint.startswith("http:"))}
    config: Any = {"service_account_key": key}
    if scheme == "az":
        config = {"account_name": given[names.STORE_ACCESS_KEY], "account_key": key}
    if endpoint:
        config["endpoint" if scheme == "az" else "base_url"] = endpoint.rstrip("/")
    try:
        if names.STORE_CA_FILE in given:
            options["root_certificate"] = Path(given[names.STORE_CA_FILE]).read_bytes()
        return (AzureStore if scheme == "az" else GCSStore)(
            bucket,
            prefix=prefix.strip("/") or None,
            config=config,
            client_options=options,
            retry_config={"max_retries": 0},
        )
    except (OSError, ValueError, BaseError):  # the library's message may quote the key
        raise ObjectStoreRefusal(f"{names.STORE_SECRET_KEY} or {names.STORE_CA_FILE} is not valid") from None


@contextmanager
def _errors(missing: StoreFailure = StoreFailure.NOT_FOUND) -> Iterator[None]:
    """Convert the library's errors to StoreRequestError.

    `missing` is the failure that the status 404 stands for, unless the response says that the bucket is missing.
    """
    try:
        yield
    except (BaseError, FileNotFoundError) as error:
        failure = StoreFailure.DENIED if is_refusal(error) else StoreFailure.UNAVAILABLE
        if isinstance(error, AlreadyExistsError | PreconditionError):
            failure = StoreFailure.EXISTS
        elif isinstance(error, FileNotFoundError):
            failure = missing
        failure = next(
            (matched_failure for pattern, matched_failure in _BY_TEXT if pattern.search(str(error))), failure
        )
        raise StoreRequestError(failure, summary(error)) from error
