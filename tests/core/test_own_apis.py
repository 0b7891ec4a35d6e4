"""Rafka's own APIs are generated from their definitions, never listed, and sent only to nodes that know them."""

from pathlib import Path

from rafka.core.api import APIS
from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.tenant.rules import NAME_FIELDS
from tests.core.node.fleet import Fleet
from tests.core.node.quorum_nodes import CLIENTS, CONTROLLERS
from tools.generate_messages import OURS, generate

OWN = {key: api for key, api in APIS.items() if api.is_own}


def test_the_generated_code_matches_the_definitions():
    files, root = generate([]), Path(__file__).parents[2]
    rows = [line for line in files.pop("rafka/core/api/table.py").splitlines() if line.startswith("    (")]
    table = (root / "rafka/core/api/table.py").read_text("utf-8").splitlines()
    assert table[-len(OWN) - 1 : -1] == rows
    messages = {name: text for name, text in files.items() if name.startswith("rafka/core/api/")}
    assert len(messages) == 2 * len(OWN)
    assert messages == {name: (root / name).read_text("utf-8") for name in messages}


def test_api_versions_lists_none_of_them():
    fleet = Fleet(1)
    host = fleet.found(1)
    fleet.serve()
    assert OWN.keys() <= host.node.served.keys()
    request = ApiVersionsRequest(client_software_name="a", client_software_version="1")
    for port in (CLIENTS, CONTROLLERS):
        listed = {one.api_key for one in host.answer(request, port).api_keys}
        assert ApiVersionsRequest.API_KEY in listed
        assert not listed & OWN.keys()


def test_all_but_the_description_of_load_are_closed_to_tenants():
    assert {api.name for api in OWN.values()} & NAME_FIELDS.keys() == {"DescribeLoad"}


def test_own_fields_never_keep_an_old_version_from_being_answered():
    later = [field for fields in OURS.values() for field in fields if field.get("versions", "0+") != "0+"]
    assert later
    assert [field["name"] for field in later if not field.get("ignorable")] == []
