# ruff: noqa: INP001
"""The driver with which the conformance kit steers `rafka.native`: see sdk/conformance/README.md."""

import json
import sys
import time
from base64 import b64decode, b64encode
from typing import Any

from rafka import native
from rafka.client.partitioner import partition_of
from rafka.core.record.hashing import record_hash

Json = dict[str, Any]
CODES = (
    (native.BrokenProtocol, "PROTOCOL"),
    (native.WrongHash, "INTEGRITY"),
    (native.InvalidProof, "INTEGRITY"),
    (native.Unproven, "UNPROVEN"),
    (native.RecordsDeleted, "DELETED"),
)


class Driver:
    """The clients and readers of a run, by name. Each operation of the kit is a method."""

    def __init__(self) -> None:
        self._clients: dict[str, native.Client] = {}
        self._readers: dict[str, Any] = {}
        self._taken: dict[str, native.Record] = {}

    def connect(self, request: Json) -> Json:
        # The kit strikes single calls by their APPEND, so each call gets its own.
        options: Json = {"operation_timeout_ms": request["timeout"], "batch_size": 0}
        options["compress"] = request.get("compress", False)
        client = native.Client(
            request["servers"], trusted_keys=request.get("keys"), security=_security(request), **options
        )
        try:
            client.ping()
        except native.ClientError:
            client.close()
            raise
        self._clients[request["client"]] = client
        return {}

    def append(self, request: Json) -> Json:
        client = self._clients[request["client"]]
        options = {name: request[name] for name in ("partition", "at", "receipt") if name in request}
        batches = [map(_new_record, batch) for batch in request["batches"]]
        results = []
        for enqueued in [client.enqueue(request["topic"], *batch, **options) for batch in batches]:
            try:
                results.append(_appended(client.confirmed(enqueued)))
            except native.ClientError as error:
                results.append(_failure(error))
        return {"results": results}

    def fetch(self, request: Json) -> Json:
        client, place = self._clients[request["client"]], (request["topic"], request["partition"])
        return {
            "records": list(map(_received, client.fetch(*place, request["from"], limit=request["limit"])))
        }

    def search(self, request: Json) -> Json:
        client, place = self._clients[request["client"]], (request["topic"], request["partition"])
        options = {name: request[name] for name in ("since", "before", "limit") if name in request}
        found = client.search(*place, key=_decoded(request.get("key")), start=int(request["from"]), **options)
        return {"offsets": list(map(str, found))}

    def subscribe(self, request: Json) -> Json:
        client, place = self._clients[request["client"]], (request["topic"], request["partition"])
        self._readers[request["reader"]] = client.subscribe(*place, start=request["from"])
        return {}

    def join(self, request: Json) -> Json:
        client = self._clients[request["client"]]
        join = client.share if request["share"] else client.join
        self._readers[request["reader"]] = join(request["group"], *request["topics"])
        return {}

    def take(self, request: Json) -> Json:
        reader, until = self._readers[request["reader"]], time.monotonic() + request["wait"] / 1000
        records: list[native.Record] = []
        failure: Json = {}
        try:
            while len(records) < request["count"] and (
                more := reader.poll(max(until - time.monotonic(), 0), limit=request["count"] - len(records))
            ):
                records += more
        except native.ClientError as error:
            failure = _failure(error)
        self._taken |= {record.hash: record for record in records if record.deliveries}
        return {"records": list(map(_received, records)), **failure}

    def store(self, request: Json) -> Json:
        self._readers[request["reader"]].store()
        return {}

    def settle(self, request: Json) -> Json:
        reader, records = self._readers[request["reader"]], [self._taken[one] for one in request["hashes"]]
        if request["action"] == "reject":
            reader.nack(*records, reject=True)
        else:
            getattr(reader, request["action"])(*records)
        return {}

    def close(self, request: Json) -> Json:
        if "reader" not in request:
            self._clients.pop(request["client"]).close()
        elif request["reader"] in self._readers:
            self._readers.pop(request["reader"]).close()
        return {}

    def hash(self, request: Json) -> Json:
        record = request["record"]
        key, value, headers = _decoded(record["key"]), _decoded(record["value"]), _headers(record)
        return {"hash": record_hash(int(request["offset"]), record["time"], key, value, headers).hex()}

    def partition(self, request: Json) -> Json:
        return {"partition": partition_of(b64decode(request["key"]), request["partitions"])}

    def verify(self, request: Json) -> Json:
        try:
            document = native.parse_document(json.dumps(request["document"]))
            if document["type"] == "consistency":
                native.verify_consistency(document, request.get("earlier", {}), request["keys"])
            else:
                verify = native.verify_head if document["type"] == "head" else native.verify_receipt
                verify(document, request["keys"])
        except native.InvalidProof:
            return {"valid": False}
        return {"valid": True}


def _security(request: Json) -> Json:
    sasl = request.get("sasl", {})
    properties = {
        "security.protocol": ("SASL_" if sasl else "") + ("SSL" if "ca" in request else "PLAINTEXT"),
        "ssl.truststore.certificates": request.get("ca"),
        "sasl.mechanism": sasl.get("mechanism"),
        "sasl.username": sasl.get("user"),
        "sasl.password": sasl.get("password"),
        "sasl.oauthbearer.token": sasl.get("token"),
    }
    return {name: text for name, text in properties.items() if text is not None}


def _decoded(text: str | None) -> bytes | None:
    return None if text is None else b64decode(text)


def _encoded(data: bytes | None) -> str | None:
    return None if data is None else b64encode(data).decode()


def _headers(record: Json) -> list[tuple[str, bytes | None]]:
    return [(name, _decoded(content)) for name, content in record["headers"]]


def _new_record(record: Json) -> native.NewRecord:
    return native.NewRecord(
        _decoded(record["value"]), _decoded(record["key"]), _headers(record), record.get("time")
    )


def _received(record: native.Record) -> Json:
    return {
        "topic": record.topic,
        "partition": record.partition,
        "offset": str(record.offset),
        "time": record.time,
        "hash": record.hash,
        "key": _encoded(record.key),
        "value": _encoded(record.value),
        "headers": [[name, _encoded(content)] for name, content in record.headers],
        **({"deliveries": record.deliveries} if record.deliveries else {}),
    }


def _appended(stored: native.Appended) -> Json:
    offsets = {"partition": stored.partition, "first": str(stored.first), "last": str(stored.last)}
    receipt = {} if stored.receipt is None else {"receipt": stored.receipt}
    return {**offsets, "time": stored.time, "hash": stored.hash, **receipt}


def _failure(error: native.ClientError) -> Json:
    cause = error.cause if isinstance(error, native.MaybeStored) else error
    own = next((code for kind, code in CODES if isinstance(cause, kind)), "UNAVAILABLE")
    code = cause.code if isinstance(cause, native.Refused) else own
    return {"error": code, "message": str(error), "maybe_stored": isinstance(error, native.MaybeStored)}


def main() -> None:
    """Answer each request of standard input."""
    driver = Driver()
    # Under PYTHONUNBUFFERED, sys.stdout drops the rest of a long write that a signal has interrupted.
    with open(sys.stdout.fileno(), "w", encoding="utf-8", closefd=False) as replies:
        for line in sys.stdin:
            request = json.loads(line)
            try:
                reply = getattr(driver, request["op"])(request)
            except native.ClientError as error:
                reply = _failure(error)
            replies.write(json.dumps(reply) + "\n")
            replies.flush()


if __name__ == "__main__":
    main()
