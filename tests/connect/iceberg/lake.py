"""Two readers of a table, and a small REST catalog that can fail."""

import json
import os
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace
from unittest.mock import patch
from urllib.parse import urlsplit

import polars as pl
from pyiceberg import exceptions
from pyiceberg.catalog.rest import CreateTableRequest
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.table import CommitTableRequest
from sqlalchemy import NullPool, create_engine

from rafka.client import TopicPartition
from rafka.connect import ConnectorContext, ConnectRecord, RecordOrigin, SinkBatch
from rafka.connect.connectors.iceberg.settings import IcebergSinkSettings
from rafka.connect.connectors.iceberg.sink import IcebergSink
from rafka.connect.settings import SettingsReader

TABLE = "lake.events"


def in_folder(folder, **more):
    return {"table": TABLE, "folder": str(folder), "every": "0s"} | more


def catalog_of(settings):
    """Return the catalog as a user of pyiceberg opens it, with that library's own access to the files."""
    folder = settings["folder"]
    catalog = SqlCatalog("default", uri=f"sqlite:///{folder}/catalog.db", warehouse=f"file://{folder}")
    # Without a pool, a table that outlives its catalog leaves no connection open.
    catalog.close()
    catalog.engine = create_engine(catalog.engine.url, poolclass=NullPool)
    return catalog


def table_of(settings):
    with catalog_of(settings) as catalog:
        return catalog.load_table(settings["table"])


def rows_of(settings, *names):
    """Return the rows in the order of their offsets; by default without the sink's own columns."""
    found = table_of(settings).scan().to_arrow().sort_by("_kafka_offset")
    return found.select(names or [n for n in found.column_names if not n.startswith("_kafka_")]).to_pylist()


def polars_rows(table, **options):
    with patch.dict(os.environ, POLARS_ICEBERG_PLANNER="pyiceberg"):  # the other planner is a further package
        frame = pl.scan_iceberg(table, reader_override="native", **options).sort("_kafka_offset").collect()
    return frame.select(pl.exclude("^_kafka_.*$")).to_dicts()


def numbers(settings):
    return sorted(one["n"] for one in rows_of(settings, "n"))


def reasons(harness):
    return [dict(one.headers)["__connect.errors.exception.message"].decode() for one in harness.dead_letters]


class Writer:
    """A sink without a worker, so that a test chooses the types and what happens between its steps."""

    def __init__(self, settings, partition=0):
        read = SettingsReader(takes_plain_secrets=True).read(IcebergSinkSettings, settings)
        self.sink, self.place = IcebergSink(read, ConnectorContext("p")), TopicPartition("t", partition)
        self.sink.open()
        self.next = sum(one.next for one in self.sink.stored_offsets([self.place]).values())

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.sink.close()

    def write(self, rows, declared=None):
        """Return the reasons of the rejections."""
        covered, rejected = range(self.next, self.next + len(rows)), []
        origins = [RecordOrigin(*self.place, offset, 0, None, None, ()) for offset in covered]
        records = [
            ConnectRecord(row, topic="t", timestamp=0, origin=origin, value_schema=declared)
            for row, origin in zip(rows, origins, strict=True)
        ]
        self.sink.write(SinkBatch(records, {self.place: covered}, lambda _, why: rejected.append(why)))
        self.next = covered.stop
        return rejected


def _answer(catalog, path, body):
    def described(table):
        return {
            "metadata-location": table.metadata_location,
            "metadata": json.loads(table.metadata.model_dump_json()),
        }

    match path.strip("/").split("/")[1:]:
        case ["config"]:  # some servers choose the class for the files
            return {"defaults": {}, "overrides": {"py-io-impl": "no.such.Class"}}
        case ["namespaces"]:
            catalog.create_namespace(tuple(json.loads(body)["namespace"]))
            return json.loads(body)
        case ["namespaces", space]:
            return {"namespace": [space], "properties": catalog.load_namespace_properties(space)}
        case ["namespaces", space, "tables"]:
            new = CreateTableRequest.model_validate({"location": None} | json.loads(body))
            return described(
                catalog.create_table(
                    (space, new.name), new.table_schema, None, new.partition_spec, properties=new.properties
                )
            )
        case ["namespaces", space, "tables", name]:
            if body:
                commit = CommitTableRequest.model_validate_json(body)
                catalog.commit_table(catalog.load_table((space, name)), commit.requirements, commit.updates)
            return described(catalog.load_table((space, name)))


@contextmanager
def rest_catalog(settings):
    """Serve a folder's catalog. Its `faults` are the statuses that answer the next appends, although they land.

    Like a catalog over a store without a token service, it refuses a request for credentials.
    """
    state = SimpleNamespace(faults=[], may_create_namespaces=True)
    statuses = {
        exceptions.NoSuchNamespaceError: 404,
        exceptions.NoSuchTableError: 404,
        exceptions.CommitFailedException: 409,
        exceptions.NamespaceAlreadyExistsError: 409,
    }

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            body, status, answer = self.rfile.read(int(self.headers.get("Content-Length", 0))), 401, None
            if "X-Iceberg-Access-Delegation" in self.headers and "/tables" in self.path:
                status = 400
            elif self.path.endswith("/namespaces") and not state.may_create_namespaces:
                status = 403
            elif self.headers.get("Authorization") == "Bearer sesame":
                try:
                    status, answer = 200, _answer(catalog, urlsplit(self.path).path, body)
                except tuple(statuses) as error:
                    status = statuses[type(error)]
            if b"add-snapshot" in body and state.faults:
                status = state.faults.pop(0)
            if status != 200:
                answer = {"error": {"message": "no", "type": "Failure", "code": status}}
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

        do_POST = do_HEAD = do_GET  # noqa: N815

        def log_message(self, *_):
            pass

    with catalog_of(settings) as catalog, HTTPServer(("127.0.0.1", 0), Handler) as server:
        state.url = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield state
        finally:
            server.shutdown()
            thread.join()
