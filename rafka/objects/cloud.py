"""S3, Azure and Google Cloud as a broker's object store.

The settings always name a key or a role, so the library never falls back to the machine's metadata service.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from http.client import HTTPException
from itertools import chain
from pathlib import Path
from typing import Any, TypeAlias

from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError
from obstore.store import AzureStore, GCSStore, S3Store

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.remote import store as names
from rafka.core.config.security.secret import Secret
from rafka.core.events import Entry
from rafka.core.store.failures import StoreFailure
from rafka.objects.abandoned_uploads import abort_abandoned_uploads
from rafka.objects.bucket import BucketSettings, check_place, is_refusal, summary
from rafka.objects.credentials import check_role, readable_token_file
from rafka.objects.errors import BucketSettingError, ObjectStoreRefusal, StoreRequestError
from rafka.objects.running_uploads import RUNNING_UPLOADS

Client: TypeAlias = S3Store | AzureStore | GCSStore

PART_BYTES = 8 << 20
"""A larger object is uploaded in parts of this size, two at a time."""
PART_RETRIES = 6
"""How often a failed request of such an upload is repeated. The pauses add up to a few seconds."""
_REPEATABLE_PARTS = 5
"""More parts than the library reads before it reports the failure of the first."""
SEARCH_INTERVAL = timedelta(hours=1)
"""The least time between two searches for abandoned uploads in one cluster's folder."""
_CLUSTER_FOLDER = re.compile(r"(?:segments|backups)/[0-9a-f]+")
_CLOUDS_OF_SETTING = {
    names.STORE_ROLE: ("s3", "az"),
    names.STORE_TOKEN_FILE: ("s3", "az"),
    names.STORE_TOKEN_ENDPOINT: ("s3", "az"),
    names.STORE_TENANT: ("az",),
    names.STORE_CREDENTIALS_FILE: ("s3",),
}
"""The settings of credentials that only some clouds have."""
_SETTING_OF_FIELD = {
    "role": names.STORE_ROLE,
    "token_file": names.STORE_TOKEN_FILE,
    "token_endpoint": names.STORE_TOKEN_ENDPOINT,
}
_PAST_END = re.compile(r"status code: 416\b|but object was only \d+ bytes|bytes 0--1/0")
"""A range that begins at or past the object's end. The last two come from Azurite."""
_BY_TEXT = (
    (re.compile(r"NoSuchBucket|ContainerNotFound"), StoreFailure.DENIED),
    (re.compile(r"status code: 429\b|SlowDown|ServerBusy"), StoreFailure.THROTTLED),
    (re.compile(r"status code: 507\b|QuotaExceeded"), StoreFailure.FULL),
)


class _RepeatableUpload(Iterator[bytes]):
    """The chunks of an upload, of which the first are kept so that the upload can begin again."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks
        self._taken_bytes = 0
        self.taken: list[bytes] | None = []
        """The chunks that were read so far, or None once they are too many to keep."""

    def __next__(self) -> bytes:
        chunk = next(self._chunks)
        if self.taken is None or self._taken_bytes >= _REPEATABLE_PARTS * PART_BYTES:
            self.taken = None
        else:
            self.taken.append(chunk)
            self._taken_bytes += len(chunk)
        return chunk


class CloudStore:
    """An `ObjectStore` in S3, Azure or Google Cloud.

    `place` is the bucket's name, optionally followed by a slash and a folder. `given` holds the broker's settings.
    The constructor raises ObjectStoreRefusal and BucketSettingError.
    """

    def __init__(self, scheme: str, place: str, given: Mapping[str, str]) -> None:
        given = {row.name: row.default for row in BROKER_SETTINGS.values() if row.default} | dict(given)
        _check_credentials(scheme, given)
        self._client, self._multipart_client = _clients(scheme, place, given)
        bucket, _, prefix = place.partition("/")
        self._s3_settings = _s3(bucket, prefix, given) if scheme == "s3" else None
        self._searched_at: dict[str, datetime] = {}
        # Some stores that are compatible with S3 refuse checksums, and Cloudflare R2 refuses only those of parts.
        # So each kind of upload has a client without checksums to fall back on, until its first success.
        self._fallback: Client | None = None
        self._multipart_fallback: Client | None = None
        if scheme == "s3" and given.get(names.STORE_ENDPOINT) and _sends_checksums(given):
            self._fallback, self._multipart_fallback = _clients(
                scheme, place, given | {names.STORE_CHECKSUM: "false"}
            )

    def put(self, name: str, chunks: Iterator[bytes], size: int, *, is_exclusive: bool) -> None:
        """Store an object. It is whole in memory only if it is small or exclusive."""
        with _errors(missing=StoreFailure.UNAVAILABLE):
            if is_exclusive or size <= PART_BYTES:
                self._put_whole(name, b"".join(chunks), "create" if is_exclusive else "overwrite")
            else:
                with RUNNING_UPLOADS.track(chunks) as interruptible_chunks:
                    self._put_in_parts(name, interruptible_chunks)

    def _put_whole(self, name: str, content: bytes, mode: Any) -> None:
        """Store an object with one request. If the store takes it only without a checksum, send no more checksums."""
        fallback = self._fallback
        try:
            self._client.put(name, content, mode=mode, use_multipart=False)
        except BaseError as error:
            if fallback is None or not is_refusal(error):
                raise
            try:
                fallback.put(name, content, mode=mode, use_multipart=False)
            except BaseError:
                raise error from None  # the checksum was not the cause
            self._client = fallback
            self._multipart_client = self._multipart_fallback or self._multipart_client
            self._multipart_fallback = None
        self._fallback = None

    def _put_in_parts(self, name: str, chunks: Iterator[bytes]) -> None:
        """Store a large object. If the store takes its parts only without checksums, send no more of those."""
        options: Any = {"use_multipart": True, "chunk_size": PART_BYTES, "max_concurrency": 2}
        fallback = self._multipart_fallback
        if fallback is None:
            self._multipart_client.put(name, chunks, **options)
            return
        upload = _RepeatableUpload(chunks)
        try:
            self._multipart_client.put(name, upload, **options)
        except BaseError as error:
            if upload.taken is None or not is_refusal(error):
                raise
            try:
                fallback.put(name, chain(upload.taken, chunks), **options)
            except BaseError:
                raise error from None  # the checksum was not the cause
            self._multipart_client = fallback
        self._multipart_fallback = None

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
        """List objects, and abort abandoned uploads. Some stores ignore the start of a listing."""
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
        if cluster_folder := _CLUSTER_FOLDER.match(folder):
            self._abort_abandoned(cluster_folder[0])
        return sorted(listed, key=lambda entry: entry.name)[:count]

    def _abort_abandoned(self, folder: str) -> None:
        now, searched_at = datetime.now(UTC), self._searched_at.get(folder)
        if self._s3_settings is not None and (searched_at is None or now - searched_at >= SEARCH_INTERVAL):
            self._searched_at[folder] = now
            # Not every store has these requests or allows them, and the listing must succeed without them.
            with suppress(OSError, HTTPException, ValueError, ObjectStoreRefusal):
                abort_abandoned_uploads(self._s3_settings, folder, now)


def _check_credentials(scheme: str, given: Mapping[str, str]) -> None:
    """Raise ObjectStoreRefusal unless the settings name credentials that this cloud can use."""
    for name, schemes in _CLOUDS_OF_SETTING.items():
        if given.get(name) and scheme not in schemes:
            raise ObjectStoreRefusal(f"{scheme}:// cannot use {name}")
    has_role = bool(given.get(names.STORE_ROLE))
    try:
        check_role(
            given.get(names.STORE_ROLE) or None,
            _path(given, names.STORE_TOKEN_FILE),
            given.get(names.STORE_TOKEN_ENDPOINT) or None,
        )
    except BucketSettingError as error:
        raise ObjectStoreRefusal(f"{_SETTING_OF_FIELD[error.name]}: {error.problem}") from None
    if has_role and given.get(names.STORE_SECRET_KEY):
        raise ObjectStoreRefusal(f"set either {names.STORE_ROLE} or {names.STORE_SECRET_KEY}, not both")
    if scheme == "gs":
        required = [names.STORE_SECRET_KEY]
    elif scheme == "az":
        required = [names.STORE_ACCESS_KEY, names.STORE_TENANT if has_role else names.STORE_SECRET_KEY]
    elif has_role or given.get(names.STORE_CREDENTIALS_FILE):
        required = []
    else:
        required = [names.STORE_ACCESS_KEY, names.STORE_SECRET_KEY]
    for name in required:
        if not given.get(name):
            raise ObjectStoreRefusal(f"{scheme}:// needs {name}")


def _part_retries(timeout: timedelta) -> dict[str, Any]:
    """Return the library's retry settings for an upload in parts."""
    # The period covers a part that has timed out, and ends before the signature that the library reuses expires.
    period = min(2 * timeout + timedelta(seconds=10), timedelta(minutes=4))
    return {
        "max_retries": PART_RETRIES,
        "retry_timeout": period,
        "backoff": {"max_backoff": timedelta(seconds=3)},
    }


def _clients(scheme: str, place: str, given: Mapping[str, str]) -> tuple[Client, Client]:
    """Return a client for single requests, and one for uploads in parts."""
    timeout = timedelta(milliseconds=int(given[names.STORE_TIMEOUT]))
    # The caller repeats a single request itself, but could repeat a part only with the whole upload.
    return (
        _client(scheme, place, given, timeout, {"max_retries": 0}),
        _client(scheme, place, given, timeout, _part_retries(timeout)),
    )


def _client(
    scheme: str, place: str, given: Mapping[str, str], timeout: timedelta, retry_config: Any
) -> Client:
    bucket, _, prefix = place.partition("/")
    if scheme == "s3":
        return _s3(bucket, prefix, given).store(timeout, retry_config)
    endpoint = given.get(names.STORE_ENDPOINT)
    check_place(bucket, prefix, endpoint)
    options: Any = {"timeout": timeout, "allow_http": bool(endpoint and endpoint.startswith("http:"))}
    config: Any = (
        _azure_credentials(given)
        if scheme == "az"
        else {"service_account_key": given[names.STORE_SECRET_KEY]}
    )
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
            retry_config=retry_config,
        )
    except (OSError, ValueError, BaseError):  # the library's message may quote the key
        raise ObjectStoreRefusal(f"{names.STORE_SECRET_KEY} or {names.STORE_CA_FILE} is not valid") from None


def _s3(bucket: str, prefix: str, given: Mapping[str, str]) -> BucketSettings:
    key, token = given.get(names.STORE_SECRET_KEY), given.get(names.STORE_SESSION_TOKEN)
    return BucketSettings(
        bucket=bucket,
        prefix=prefix,
        access_key=given.get(names.STORE_ACCESS_KEY) or None,
        secret_key=Secret(key) if key else None,
        session_token=Secret(token) if token else None,
        credentials_file=_path(given, names.STORE_CREDENTIALS_FILE),
        role=given.get(names.STORE_ROLE) or None,
        token_file=_path(given, names.STORE_TOKEN_FILE),
        token_endpoint=given.get(names.STORE_TOKEN_ENDPOINT) or None,
        region=given[names.STORE_REGION],
        endpoint=given.get(names.STORE_ENDPOINT),
        ca_file=_path(given, names.STORE_CA_FILE),
        checksum=_sends_checksums(given),
    )


def _sends_checksums(given: Mapping[str, str]) -> bool:
    return given[names.STORE_CHECKSUM].strip().lower() == "true"


def _azure_credentials(given: Mapping[str, str]) -> dict[str, str]:
    config = {"account_name": given[names.STORE_ACCESS_KEY]}
    if not given.get(names.STORE_ROLE):
        return config | {"account_key": given[names.STORE_SECRET_KEY]}
    if not re.fullmatch(r"\w[\w.-]*", given[names.STORE_TENANT], re.ASCII):  # it becomes part of a URL
        raise ObjectStoreRefusal(f"{names.STORE_TENANT} must be the id or the domain name of a tenant")
    if endpoint := given.get(names.STORE_TOKEN_ENDPOINT):
        config["authority_host"] = endpoint.rstrip("/")
    return config | {
        "credential_type": "workload_identity",  # so that the library tries no other kind
        "client_id": given[names.STORE_ROLE],
        "tenant_id": given[names.STORE_TENANT],
        "federated_token_file": readable_token_file(Path(given[names.STORE_TOKEN_FILE])),
    }


def _path(given: Mapping[str, str], name: str) -> Path | None:
    return Path(given[name]) if given.get(name) else None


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
