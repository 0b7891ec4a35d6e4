"""A service that uses the HTTP API and the schema registry."""

import json
import socket

import httpx2

TOPICS = "/v3/clusters/-/topics"
TIME = {"timestamp": "2026-03-01T12:00:00Z"}
VARYING = ("metadata", "related", "cluster_id", "message", "guid")


def avro(*fields):
    return {"schema": json.dumps({"type": "record", "name": "Order", "fields": fields})}


ID, NOTE = {"name": "id", "type": "long"}, {"name": "note", "type": "string"}
REGISTRY_CALLS = {
    "the default compatibility": ("GET", "/config", None),
    "register a schema": ("POST", "/subjects/orders-value/versions", avro(ID)),
    "register it again": ("POST", "/subjects/orders-value/versions", avro(ID)),
    "an incompatible version": ("POST", "/subjects/orders-value/versions", avro(ID, NOTE)),
    "a compatible version": ("POST", "/subjects/orders-value/versions", avro(ID, NOTE | {"default": ""})),
    "the latest version": ("GET", "/subjects/orders-value/versions/latest", None),
    "a missing subject": ("GET", "/subjects/missing/versions", None),
}
API_CALLS = {
    "create a topic": ("POST", TOPICS, {"topic_name": "orders"}),
    "create it again": ("POST", TOPICS, {"topic_name": "orders"}),
    "produce JSON": (
        "POST",
        f"{TOPICS}/orders/records",
        TIME | {"value": {"type": "JSON", "data": {"b": 1.5, "a": "é"}}},
    ),
    "produce a key and bytes": (
        "POST",
        f"{TOPICS}/orders/records",
        TIME | {"key": {"type": "STRING", "data": "ann"}, "value": {"type": "BINARY", "data": "cGVhcg=="}},
    ),
    "produce an unknown type": ("POST", f"{TOPICS}/orders/records", {"value": {"type": "XML", "data": ""}}),
    "read records": ("GET", f"{TOPICS}/orders/records", None),
    "read a setting": ("GET", f"{TOPICS}/orders/configs/retention.ms", None),
    "a missing topic": ("GET", f"{TOPICS}/missing", None),
}


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def call_server(user, command, calls):
    port = user.free_ports.pop()
    client = httpx2.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False, timeout=60)
    with user.running(f"{command} --listen 127.0.0.1:{port}"), client:
        user.until(lambda: is_listening(port))
        for step, (method, path, body) in calls.items():
            response = client.request(method, path, json=body)
            user.note_json(
                step, response.text, VARYING, exit=int(response.is_error), status=response.status_code
            )


def main(user):
    with user.broker():
        call_server(user, "registry", REGISTRY_CALLS)
        call_server(user, "http", API_CALLS)
        user.note("the stored records", records=user.records("orders"))
