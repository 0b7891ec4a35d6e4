"""`rafka user revoke` against a broker that does not know its requests. tests/web/test_revocation.py has the rest."""

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka as command
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api.metadata_response import MetadataResponse


@pytest.mark.parametrize("options", [[], ["--forget"]])
def test_an_older_broker_gets_no_request_that_it_does_not_know(scripted, options):
    scripted.answers["MetadataRequest"] = MetadataResponse()
    result = CliRunner().invoke(
        command, ["user", "revoke", "alice", *options, "--bootstrap", scripted.bootstrap]
    )
    assert result.exit_code == 1
    assert "without revocations: upgrade it to Rafka 0.2.0 or later" in result.stderr
    assert {type(one) for one in scripted.asked} == {MetadataRequest}
