"""No request leaves a record in the metadata log that a node cannot fetch or read."""

import pytest

from rafka.core.errors import ErrorCode
from rafka.core.metadata import records
from rafka.core.metadata.tenants import limits
from rafka.sim.protocol.requests import LONGEST
from tests.core.tenant.tenant_world import AUTHORIZER, TenantWorld, call
from tests.core.tenant.test_isolation import ACL, codes


@pytest.mark.parametrize(
    ("api", "fields"),
    [
        ("CreateAcls", ACL | {"principal": "User:a", "resource_name": LONGEST}),
        ("CreateAcls", ACL | {"principal": "User:" + LONGEST[5:]}),
        ("AlterClientQuotas", {"entity_name": LONGEST}),
    ],
)
def test_a_name_that_overflows_with_the_prefix_is_refused_by_its_handler_and_by_the_log(
    monkeypatch, api, fields
):
    world = TenantWorld("alpha", **AUTHORIZER)
    assert codes(call(world.enter("alpha"), api, **fields)) == [ErrorCode.INVALID_REQUEST]
    monkeypatch.setattr(limits, "NAME_BYTES_MAX", len(LONGEST))
    assert codes(call(world.enter("alpha"), api, **fields)) == [ErrorCode.UNKNOWN_SERVER_ERROR]
    assert codes(call(world.connect(), api, **fields)) == [0]
    world.restart()
    assert len(world.node.image.carried) == 1


def test_a_change_that_is_too_large_to_replicate_is_refused(monkeypatch):
    client = TenantWorld("alpha").enter("alpha")
    monkeypatch.setattr(records, "BATCH_BYTES_MAX", 1000)
    assert codes(call(client, "AlterClientQuotas", entity_name="x" * 1000)) == [
        ErrorCode.UNKNOWN_SERVER_ERROR
    ]
    assert codes(call(client, "AlterClientQuotas")) == [0]
