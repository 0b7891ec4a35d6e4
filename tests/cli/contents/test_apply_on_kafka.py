"""`rafka plan`, `apply` and `export` against Apache Kafka."""

import pytest

from tests.cli.contents.scenario import Team, check_whole_life
from tests.jvm.apache import kafka
from tests.jvm.conftest import java  # noqa: F401 – a fixture

pytestmark = [pytest.mark.jvm, pytest.mark.usefixtures("java")]
SETTINGS = """
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""


@pytest.mark.long
def test_the_life_of_a_teams_files(tmp_path):
    with kafka(tmp_path, settings=SETTINGS) as address:
        check_whole_life(address, tmp_path)
        team = Team(tmp_path / "others", address)
        team.file.write_text('[tenants.acme]\n[cluster]\n"log.retension.ms" = 5\n')
        found = team("apply", code=1)["problems"]
        assert [(one["place"].rpartition(":")[2], one["reason"].partition(":")[0]) for one in found] == [
            ("3", "log.retension.ms cannot be compared"),
            ("1", "this cluster has no tenants"),
        ]
