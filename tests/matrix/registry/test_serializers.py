"""Confluent's serializers for Go and JavaScript against the schema registry, which then decodes their bytes."""

import asyncio
import json
from base64 import b64decode
from pathlib import Path

import pytest

import rafka.testing
from rafka.serdes.schemas.client import RegistryClient
from rafka.web.clients import ClusterAccess
from rafka.web.registry.app import registry_app
from tests.matrix.support import MARKS, go_program, js_program, needs, run_tool
from tests.web.support import served

pytestmark = MARKS
HERE = Path(__file__).parent


async def decoded(url, results):
    async with RegistryClient(url) as client:
        return [await client.decode(b64decode(one["data"])) for one in results]


@pytest.mark.long_cases("js")
@pytest.mark.parametrize(
    "language",
    [
        pytest.param("go", marks=[needs("go", "gcc"), pytest.mark.long]),
        pytest.param("js", marks=needs("node", "npm")),
    ],
)
def test_each_format_is_registered_found_and_read(language):
    command = (
        [go_program("registry/go", cgo=True)] if language == "go" else ["node", js_program("registry/js")]
    )
    with rafka.testing.broker() as broker, served(registry_app(ClusterAccess(broker.bootstrap))) as http:
        done = run_tool([*command, str(http.base_url)], HERE)
        assert done.returncode == 0, done.stderr
        results = [json.loads(line) for line in done.stdout.splitlines()]
        ours = asyncio.run(decoded(str(http.base_url), results))
    expected = [("AVRO", "pear"), ("JSON", "pear"), ("PROTOBUF", "pear")] * 2
    assert [(one["kind"], one["read"]["name"]) for one in results] == expected
    assert [(one.kind, one.value["name"]) for one in ours] == expected
