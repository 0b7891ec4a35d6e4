"""Stores on loopback, each as the settings of a broker. All have an endpoint and keys, so no library looks further."""

import base64
import hashlib
import hmac
import json
import re
import shutil
import threading
from contextlib import contextmanager
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

import httpx2
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from rafka.core.config.settings import Settings
from rafka.io.storage.object_store import store_of
from tests.connect.services import Service
from tests.jvm.support import made
from tests.matrix.support import CACHE, make

AZURE_KEY = base64.b64encode(b"the key of a test").decode()


def store_settings(url, endpoint, access_key="rafka", secret_key="secret-word"):
    return {
        "remote.storage.url": url,
        "remote.storage.endpoint": endpoint,
        "remote.storage.access.key": access_key,
        "remote.storage.secret.key": secret_key,
    }


def google_key():
    """Return the key of a service account that does not exist. The library signs its own tokens with it."""
    key = rsa.generate_private_key(65537, 2048)
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    return json.dumps({"private_key": pem, "private_key_id": "1", "client_email": "test@example.invalid"})


def store_at(bucket, scheme="s3", **more):
    key = google_key() if scheme == "gs" else "c2VjcmV0"
    return store_of(
        Settings.from_pairs(store_settings(f"{scheme}://lake/a", bucket.endpoint, secret_key=key) | more)
    )


class AzuriteService(Service):
    """A server from npm, which the tests' own user runs."""

    def __init__(self):
        sources = sorted((Path(__file__).parent / "azurite").glob("package*.json"))
        with made("azurite", *sources, cache=CACHE) as (directory, empty):
            if empty:
                for path in sources:
                    shutil.copy(path, directory)
                make(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], directory)
        self.prepare("azurite", directory / "node_modules/azurite")


@contextmanager
def azurite():
    """Yield the endpoint of an Azure account that has the container `lake`."""
    with AzuriteService() as server:
        server.environment["AZURITE_ACCOUNTS"] = f"rafka:{AZURE_KEY}"
        server.start(
            *(
                shutil.which("node"),
                server.prefix / "dist/src/blob/main.js",
                "--disableTelemetry",
                "--silent",
            ),
            *("--blobHost", "127.0.0.1", "--blobPort", server.port, "--inMemoryPersistence"),
        )
        endpoint = f"http://127.0.0.1:{server.port}/rafka"
        headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        lines = ["PUT", *[""] * 11, *map(":".join, headers.items()), "/rafka/rafka/lake", "restype:container"]
        signature = hmac.digest(base64.b64decode(AZURE_KEY), "\n".join(lines).encode(), hashlib.sha256)
        headers["authorization"] = f"SharedKey rafka:{base64.b64encode(signature).decode()}"
        httpx2.put(f"{endpoint}/lake?restype=container", headers=headers, trust_env=False).raise_for_status()
        yield endpoint


class FakeBucket(ThreadingHTTPServer):
    """As much of S3's and Google's API as the check of a store uses, and the uploads in parts of all three clouds.

    error: a status and a code that answer everything; is_silent: no answer comes; cuts: gets end too early.
    unfinished_uploads: the time at which each began, by key. A listing returns all, whatever its prefix.
    trouble: called with each request's handler; it may block, and may return an error for that request.
    """

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        self.objects = {}
        self.parts = {}
        self.aborted_uploads = []
        self.unfinished_uploads = {}
        self.received_bytes = []
        self.error = None
        self.trouble = lambda _request: None
        self.ignores_conditions = self.is_silent = self.cuts = False
        self.ended = threading.Event()

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def answer(self):
        bucket, name = self.server, unquote(self.path)
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        is_exclusive = "if-none-match" in self.headers or "x-goog-if-generation-match" in self.headers
        bucket.received_bytes.append(len(body))
        query = dict(parse_qsl(urlsplit(self.path).query, keep_blank_values=True))
        if bucket.is_silent:
            bucket.ended.wait()
        elif error := bucket.error or bucket.trouble(self):
            self.send(error[0], f"<Error><Code>{error[1]}</Code>{''.join(error[2:])}</Error>".encode())
        elif query.keys() & {"uploads", "uploadId", "comp"}:
            self.answer_upload(name.partition("?")[0], query, body)
        elif (
            self.command == "PUT"
            and is_exclusive
            and name in bucket.objects
            and not bucket.ignores_conditions
        ):
            self.send(412)
        elif self.command == "PUT":
            bucket.objects[name] = body
            self.send(200)
        elif self.command == "POST":
            keys = re.findall(r"<Key>([^<]+)", body.decode())
            for key in keys:
                bucket.objects.pop(f"/lake/{key}", None)
            deleted = "".join(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys)
            self.send(200, f"<DeleteResult>{deleted}</DeleteResult>".encode())
        elif self.command == "DELETE":
            del bucket.objects[name]
            self.send(204)
        elif "?" in name:
            self.send(200, b"<ListBucketResult></ListBucketResult>")
        elif bounds := re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("range", "")):
            first, last = map(int, bounds.groups())
            self.send(206, bucket.objects[name][first : last + 1], first, len(bucket.objects[name]))
        else:
            self.send(206, bucket.objects[name])

    def answer_upload(self, name, query, body):
        bucket = self.server
        if "uploads" in query and self.command == "GET":
            uploads = "".join(
                f"<Upload><Key>{key}</Key><UploadId>1</UploadId><Initiated>{began:%FT%T.000Z}</Initiated></Upload>"
                for key, began in bucket.unfinished_uploads.items()
            )
            self.send(
                200, f'<Result xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{uploads}</Result>'.encode()
            )
        elif "uploads" in query:
            self.send(200, b"<Result><UploadId>1</UploadId></Result>")
        elif part := query.get("partNumber") or query.get("blockid"):
            bucket.parts[name, part] = body
            self.send(200)
        elif self.command == "DELETE":
            bucket.aborted_uploads.append(name)
            self.send(204)
        else:
            parts = re.findall(r"<(?:PartNumber|Uncommitted)>([^<]+)", body.decode())
            bucket.objects[name] = b"".join(bucket.parts.pop((name, part)) for part in parts)
            self.send(200, b"<Result><ETag>1</ETag></Result>")

    do_GET = do_PUT = do_POST = do_DELETE = answer  # noqa: N815

    def send(self, status, body=b"", position=0, object_bytes=None):
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        last = position + len(body) - 1
        self.send_header("content-range", f"bytes {position}-{last}/{object_bytes or len(body)}")
        self.send_header("last-modified", formatdate(usegmt=True))
        self.send_header("etag", '"1"')
        self.end_headers()
        self.wfile.write(body[:-1] if self.server.cuts else body)
