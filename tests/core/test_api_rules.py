"""The table of API rules agrees with Kafka's definitions and with the handlers."""

from rafka.core.api_rules import (
    APPEND,
    CONCURRENT,
    EARLY,
    EXCLUSIVE,
    FORWARDED,
    ONE_ERROR,
    RULES,
    Family,
    keys_with,
)
from rafka.core.errors import ErrorCode
from rafka.core.message import decode, encode
from rafka.core.metadata import controller
from rafka.core.node.routing import forward_errors
from tests.core.node.security.acl_cases import leaves, request_of, versions_of


def names(keys):
    return {RULES[key].api.name for key in keys}


def test_every_api_has_exactly_one_order():
    for rule in RULES.values():
        assert sum(map(rule.has, (CONCURRENT, APPEND, EXCLUSIVE))) == 1, rule
    assert names(keys_with(APPEND)) == {"Produce"}


def test_requests_between_nodes_wait_neither_for_start_up_nor_for_each_other():
    between_nodes = {key for key, rule in RULES.items() if rule.api.listeners == ("controller",)}
    assert between_nodes <= keys_with(EARLY) & keys_with(CONCURRENT)


def test_every_forwarded_api_has_an_error_response():
    code = ErrorCode.REQUEST_TIMED_OUT
    for key in keys_with(FORWARDED):
        name = RULES[key].api.name
        for version in versions_of(name):
            response = forward_errors.unanswered(key, version, request_of(name, version, bytes(16)), code)
            sent = decode(type(response), version, encode(response, version))
            codes = {one for path, one in leaves(sent) if path.endswith(".error_code")}
            assert code in codes, (name, version)
    assert all(hasattr(RULES[key].api.response(), "error_code") for key in keys_with(ONE_ERROR))


def test_the_controller_has_a_handler_for_each_api_of_its_family():
    family = [key for key, rule in RULES.items() if rule.family is Family.CONTROLLER]
    assert names(family) == {*controller._HANDLERS, "InitProducerId"}
