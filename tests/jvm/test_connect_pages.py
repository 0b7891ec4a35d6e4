"""The console's pages for Kafka Connect, against a real worker. Its own REST API tells what they have done."""

import json

import httpx2
import pytest

import rafka.testing
from tests.clients.support import until
from tests.jvm.conftest import SETTINGS
from tests.jvm.programs import connect_worker, is_accepted, until_killed
from tests.jvm.support import MARKS
from tests.web.console.support import console_of

pytestmark = [*MARKS, pytest.mark.long]
PATIENCE_S = 180
NAME = "beats & más"
SECRET = "made-up-secret"


def test_a_connector_is_created_edited_paused_repaired_and_deleted(java, tmp_path):
    def succeeds(page, button, **fields):
        """Press until the worker accepts: it refuses changes during a rebalance."""

        def is_done():
            answer = page.press(button, **fields)
            if button in answer.forms and answer.status == 409:  # a confirmation counts once
                answer = answer.press(button)
            return answer.status == 200

        until(is_done, button, PATIENCE_S)

    def detail_with(*states):
        """Return the connector's page once it shows these states of the connector and its task."""

        def look():
            page = console.go("/connector", name=NAME)
            return [row[1] for row in page.rows] == list(states) and page

        return until(look, f"the page shows {states}", PATIENCE_S)

    def edited(page, **changes):
        return page.press(
            "Preview", config=json.dumps(json.loads(page.forms["Preview"][1]["config"]) | changes)
        )

    def stored():
        return httpx2.get(config_url, timeout=60, trust_env=False).json()

    with rafka.testing.broker(settings=SETTINGS | {"transaction.state.log.num.partitions": "2"}) as broker:
        url, worker = connect_worker(broker.bootstrap, tmp_path)
        config_url = str(httpx2.URL(f"{url}/connectors/{NAME}/config"))
        config = {
            "connector.class": "org.apache.kafka.connect.mirror.MirrorHeartbeatConnector",
            "source.cluster.alias": "a",
            "target.cluster.bootstrap.servers": broker.bootstrap,
            "heartbeats.topic.replication.factor": "1",
            "database.password": SECRET,
        }
        with console_of(broker, connect_url=url) as console:
            with until_killed(*worker):
                until(lambda: "runs none" in console.go("/connectors").text, "the worker serves", PATIENCE_S)
                listing = console.go("/connectors")
                refused = listing.press("Create", name=NAME, config='{"connector.class": "Missing"}')
                assert "Failed to find any class" in refused.text
                succeeds(listing, "Create", name=NAME, config=json.dumps(config))
                page = detail_with("RUNNING", "RUNNING")
                assert console.go("/connectors").rows == [[NAME, "RUNNING", "1 RUNNING", "source"]]
                assert SECRET not in page.html
                broker.wait_for("heartbeats", 1, timeout_s=PATIENCE_S)

                # A mistake is refused by the preview, and a colleague's edit is not overwritten.
                refused = edited(page, **{"tasks.max": "many"})
                assert (refused.status, "tasks.max" in refused.text) == (400, True)
                question = edited(page, owner="me")
                until(lambda: is_accepted(config_url, config | {"owner": "you"}), "it is edited", PATIENCE_S)
                again = question.press("Change settings")
                assert (again.status, again.rows, stored()["owner"]) == (409, [["owner", "you", "me"]], "you")
                succeeds(again, "Change settings")
                assert (stored()["owner"], stored()["database.password"]) == ("me", SECRET)

                succeeds(detail_with("RUNNING", "RUNNING").press("Pause"), "Pause connector")
                succeeds(detail_with("PAUSED", "PAUSED"), "Resume")

                # This converter cannot write the connector's records, so the task fails.
                broken = {"value.converter": "org.apache.kafka.connect.converters.LongConverter"}
                succeeds(edited(detail_with("RUNNING", "RUNNING"), **broken), "Change settings")
                page = detail_with("RUNNING", "FAILED")
                assert "ConnectException" in page.rows[1][3]
                succeeds(page.press("Restart"), "Restart connector")

                succeeds(detail_with("RUNNING", "FAILED").press("Delete"), "Delete connector")
                assert stored()["error_code"] == 404
                assert page.press("Delete").status == 404
            gone = console.go("/connectors")
            assert (gone.status, "cannot be shown now" in gone.text) == (200, True)
