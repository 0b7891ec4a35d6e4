"""Each API in each version, on each kind of listener, with the rights that it needs and without each of them."""

import pytest

from rafka.core.api import APIS
from rafka.core.api_rules import API_KEYS
from rafka.core.node.security.authorization.rules import ACCESS_RULES
from rafka.sim.protocol.requests import NAME, RequestBuilder
from rafka.sim.random_streams import RandomStream
from tests.core.node.costs import counted
from tests.core.node.security.acl_cases import (
    CASES,
    NEEDED,
    RIGHTS,
    AclWorld,
    Matrix,
    acl,
    ask_as,
    coordinator_lookups,
    denials,
    group_creations,
    leaves,
    needed,
    only,
    request_of,
    versions_of,
    without,
)

BROKER_APIS = [api for role, api in CASES if role == "broker"]


@pytest.fixture(scope="module")
def matrix():
    return Matrix()


def test_every_api_of_kafka_has_a_rule_and_a_case():
    assert set(ACCESS_RULES) == set(NEEDED) == set(API_KEYS)


@pytest.mark.parametrize(("role", "api"), CASES)
def test_the_documented_rights_are_necessary_and_sufficient(matrix, role, api):
    for version in versions_of(api):
        rights = needed(api, version, on_controller=role == "controller")
        if api in ("CreateDelegationToken", "DescribeLogDirs") and version < 3:
            continue  # the one cannot name another owner, the other has no error code
        assert denials(matrix.ask(only(rights), role, api, version)) == set(), version
        for lost in rights:
            user = only(one for one in rights if one != lost)
            expected = RIGHTS[lost][1].name.replace("USER", "DELEGATION_TOKEN")
            assert denials(matrix.ask(user, role, api, version)) == {expected}, (version, lost)


@pytest.mark.parametrize("api", BROKER_APIS)
def test_an_invalid_request_gets_an_answer_whatever_the_rights(api):
    matrix, chance = Matrix(), RandomStream(1, api)
    for version in versions_of(api):
        for user in (only([]), only(NEEDED[api][:1]), without("Topic.Describe")):
            known = {"topic_id": matrix.topic_id, "OpData.value": 1.0}
            request = RequestBuilder(APIS[API_KEYS[api]], version, known, chance, 0.2).build()
            ask_as(matrix.host, user, request, version)
    assert not [name for name, _ in matrix.host.notes if name == "answer cannot be said"]


@pytest.mark.pure
@pytest.mark.parametrize(
    "api", [api for api in BROKER_APIS if "Topic" in "".join(NEEDED[api]) and api != "ShareFetch"]
)
def test_a_hidden_topic_and_a_missing_one_get_the_same_answer_in_the_same_steps(api):
    fields = {f"{api}.name": NAME, "topic_names": (NAME,), "Metadata.allow_auto_topic_creation": True}
    fields["EraseRecords.topic_id"] = bytes(
        16
    )  # it is named by its name; the id only guards against a new topic
    fields["KnownTopic.topic_id"] = bytes(16)  # a worker names the topics of its subscription by name too
    requests = {
        version: request_of(api, version, b"named by its id.", **fields) for version in versions_of(api)
    }
    version = max(
        version
        for version, request in requests.items()
        if b"named by its id." not in dict(leaves(request)).values()
        and "Topic" in "".join(needed(api, version))
    )
    seen = []
    for existing in (NAME, "other"):
        world = AclWorld()
        world.create(existing)
        for lookup in coordinator_lookups():
            world.connect().ask(lookup)
        world.create("consumed")
        for request in group_creations("consumed"):
            world.connect().ask(*request)
        world.grant(*(acl("eve", right) for right in RIGHTS if right.startswith(("Group", "Transactional"))))
        eve = world.login("eve")
        eve.ask(requests[version], version)  # compiles the codecs
        with counted() as costs:
            response = eve.ask(requests[version], version)
        seen.append((response, costs.turns))
    assert denials(seen[0][0]) == {"TOPIC"}
    assert seen[0] == seen[1]
