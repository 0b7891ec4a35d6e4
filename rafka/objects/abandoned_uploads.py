"""Aborts the multipart uploads that killed processes have left in an S3 bucket.

Their parts hold records and are billed, but no listing of objects shows them. obstore has no calls for them, so this
module signs its own requests.

Sources: S3's ListMultipartUploads and AbortMultipartUpload, STS's AssumeRoleWithWebIdentity, and Signature Version 4.
"""

import hashlib
import hmac
import os
import ssl
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple
from urllib.parse import quote, urlencode, urlsplit
from urllib.request import HTTPHandler, HTTPSHandler, OpenerDirector, ProxyHandler, Request
from xml.etree import ElementTree as ET

from rafka.objects.bucket import BucketSettings
from rafka.objects.credentials import CredentialsFile
from rafka.objects.directory import ABANDONED_S
from rafka.objects.environment import ENDPOINT_VARIABLES, TOKEN_VARIABLES, has_foreign_token

TIMEOUT_S: Final = 10
PAGE_UPLOADS: Final = 100
"""The most uploads that one search looks at. A crash leaves only the few that its broker was running."""
RESPONSE_BYTES_MAX: Final = 1 << 20
_EMPTY_SHA256: Final = hashlib.sha256().hexdigest()


class _Keys(NamedTuple):
    access_key: str
    secret_key: str
    session_token: str | None


def abort_abandoned_uploads(settings: BucketSettings, folder: str, now: datetime) -> None:
    """Abort the uploads below a folder that began more than ABANDONED_S ago.

    Raises OSError, HTTPException and ObjectStoreRefusal if a request fails, and ValueError for an invalid response.
    """
    bucket = _SignedBucket(settings)
    prefix = f"{settings.prefix.strip('/')}/{folder}/".lstrip("/")
    # MinIO takes a prefix for a whole key, and so lists the uploads only if it gets none.
    for key, upload_id, began in list(bucket.uploads(prefix)) or list(bucket.uploads("")):
        # Some stores ignore the prefix, and other programs may share the bucket.
        if key.startswith(prefix) and now - began > timedelta(seconds=ABANDONED_S):
            bucket.request("DELETE", key, {"uploadId": upload_id})


class _SignedBucket:
    """Sends requests without a body to a bucket."""

    def __init__(self, settings: BucketSettings) -> None:
        self._settings = settings
        context = ssl.create_default_context()
        if settings.ca_file is not None:
            context.load_verify_locations(settings.ca_file)
        # It has no handler for redirects, which would pass the credentials on.
        self._opener = OpenerDirector()
        for handler in (ProxyHandler(), HTTPHandler(), HTTPSHandler(context=context)):
            self._opener.add_handler(handler)
        endpoint = settings.endpoint or _from_environment(ENDPOINT_VARIABLES)
        self._endpoint = (endpoint or f"https://s3.{settings.region}.amazonaws.com").rstrip("/")
        self._keys = self._configured_keys() if settings.role is None else self._keys_of_role()

    def uploads(self, prefix: str) -> Iterator[tuple[str, str, datetime]]:
        """Yield the key, the id and the beginning of the first unfinished uploads."""
        query = {"uploads": "", "prefix": prefix, "max-uploads": str(PAGE_UPLOADS)}
        for upload in _parsed(self.request("GET", "", query)).iterfind("{*}Upload"):
            key, upload_id, began = (
                upload.findtext(f"{{*}}{name}") for name in ("Key", "UploadId", "Initiated")
            )
            if key and upload_id and not began:
                # SeaweedFS tells only when each part was stored. An upload without a part has no records.
                parts = self.request("GET", key, {"uploadId": upload_id, "max-parts": "1"})
                began = _parsed(parts).findtext("{*}Part/{*}LastModified")
            if key and upload_id and began:
                yield key, upload_id, datetime.fromisoformat(began).astimezone(UTC)

    def request(self, method: str, key: str, query: Mapping[str, str]) -> bytes:
        """Send a signed request about an object, or about the bucket if `key` is empty."""
        path = quote(f"{self._settings.bucket}/{key}".removesuffix("/"))
        url = f"{self._endpoint}/{path}?{urlencode(sorted(query.items()), quote_via=quote)}"
        headers = _signed_headers(method, url, self._keys, self._settings.region)
        return self._send(method, url, headers)

    def _send(self, method: str, url: str, headers: dict[str, str]) -> bytes:
        request = Request(url, headers=headers, method=method)  # noqa: S310 – the opener knows only HTTP
        response = self._opener.open(request, timeout=TIMEOUT_S)
        if response is None:
            raise ValueError("the endpoint is no HTTP address")
        with response:
            if response.status not in range(200, 300):
                raise OSError(f"the status is {response.status}")
            body: bytes = response.read(RESPONSE_BYTES_MAX)
        return body

    def _configured_keys(self) -> _Keys:
        settings = self._settings
        keys = settings.fixed_keys()
        if settings.credentials_file is not None:
            current = CredentialsFile(settings.credentials_file, keys)()
            return _Keys(current["access_key_id"], current["secret_access_key"], current["token"])
        token = keys.get("session_token")
        if token is None and not has_foreign_token(keys["access_key_id"]):
            token = _from_environment(TOKEN_VARIABLES)
        return _Keys(keys["access_key_id"], keys["secret_access_key"], token)

    def _keys_of_role(self) -> _Keys:
        settings = self._settings
        assert settings.token_file is not None
        form = {
            "Action": "AssumeRoleWithWebIdentity",
            "Version": "2011-06-15",
            "RoleArn": settings.role,
            "RoleSessionName": "rafka",
            "WebIdentityToken": settings.token_file.read_text("utf-8").strip(),
        }
        url = settings.token_endpoint or f"https://sts.{settings.region}.amazonaws.com"
        answer = _parsed(self._send("POST", f"{url.rstrip('/')}/?{urlencode(form)}", {}))
        names = ("AccessKeyId", "SecretAccessKey", "SessionToken")
        return _Keys(*(answer.findtext(f".//{{*}}{name}", "") for name in names))


def _from_environment(variables: tuple[str, ...]) -> str | None:
    return next(filter(None, map(os.environ.get, variables)), None)


def _parsed(body: bytes) -> ET.Element:
    try:
        return ET.fromstring(body)  # noqa: S314 – the body is short, and comes from the cluster's own store
    except ET.ParseError as error:
        raise ValueError(f"the response is no XML: {error}") from None


def _signed_headers(method: str, url: str, keys: _Keys, region: str) -> dict[str, str]:
    """Return the headers of a request without a body. The URL must be in canonical form, with a sorted query."""
    parts = urlsplit(url)
    timestamp = datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ")
    # The headers are in the order of their names.
    headers = {"host": parts.netloc, "x-amz-content-sha256": _EMPTY_SHA256, "x-amz-date": timestamp}
    if keys.session_token:
        headers["x-amz-security-token"] = keys.session_token
    names = ";".join(headers)
    lines = "".join(f"{name}:{text}\n" for name, text in headers.items())
    canonical = f"{method}\n{parts.path}\n{parts.query}\n{lines}\n{names}\n{_EMPTY_SHA256}"
    scope = (timestamp[:8], region, "s3", "aws4_request")
    text = "\n".join(
        ("AWS4-HMAC-SHA256", timestamp, "/".join(scope), hashlib.sha256(canonical.encode()).hexdigest())
    )
    signature = f"AWS4{keys.secret_key}".encode()
    for part in (*scope, text):
        signature = hmac.digest(signature, part.encode(), "sha256")
    credential = "/".join((keys.access_key, *scope))
    fields = f"Credential={credential}, SignedHeaders={names}, Signature={signature.hex()}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}
