"""Short forms of schemas and of a registry's requests."""

import json

from rafka.web.registry.client import subject_path


def avro(name="Order", /, **fields):
    """A record. A field is a type, or a type and a default."""
    listed = [
        {"name": key, "type": one[0], "default": one[1]}
        if isinstance(one, tuple)
        else {"name": key, "type": one}
        for key, one in fields.items()
    ]
    return json.dumps({"type": "record", "name": name, "fields": listed})


def ok(response):
    assert response.is_success, response.text
    return response.json() if response.content else None


def code(response):
    assert str(response.json()["error_code"]).startswith(str(response.status_code))
    return response.json()["error_code"]


def register(http, subject, schema, kind="AVRO", **fields):
    return http.post(
        f"{subject_path(subject)}/versions", json={"schema": schema, "schemaType": kind, **fields}
    )
