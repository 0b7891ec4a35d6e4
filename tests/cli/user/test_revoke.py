"""`rafka user revoke` against brokers that refuse its requests. tests/web/test_revocation.py has the rest."""

from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka as command
from rafka.cli.user.revoke import _has_sessions
from rafka.core.api.describe_user_response import DescribeUserResponse
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import ErrorCode


@pytest.mark.parametrize("options", [[], ["--forget"]])
def test_apache_kafka_gets_no_request_that_it_does_not_know(scripted, options):
    scripted.answers["MetadataRequest"] = MetadataResponse()
    result = CliRunner().invoke(
        command, ["user", "revoke", "alice", *options, "--bootstrap", scripted.bootstrap]
    )
    assert result.exit_code == 1
    assert f"this needs Rafka, and {scripted.bootstrap} runs Apache Kafka" in result.stderr
    assert {type(one) for one in scripted.asked} == {MetadataRequest}


def test_a_broker_that_refuses_does_not_end_the_search_for_sessions():
    answers = {
        1: DescribeUserResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED),
        2: DescribeUserResponse(sessions=1),
    }
    cluster = SimpleNamespace(
        nodes=[1, 2], node=lambda node: SimpleNamespace(call=lambda *_, **__: answers[node])
    )
    assert _has_sessions(cluster, "User:alice")
