"""What needs attention on the home page."""

from tests.web.console import flows
from tests.web.console.support import console_of, reject_all


def test_failing_programs_and_waiting_letters_are_shown(broker, console):
    assert [row[0] for row in console.go("/").rows] == ["Broker 1"]
    flows.register(broker, flows.SHOP)
    broker.produce("emails", "a", "b")
    reject_all(broker, "emails", "mailer", copies=True)
    page = console.go("/")
    assert page.rows[:-1] == [
        ["export", "pipeline", "failed", "access to the bucket is denied"],
        ["dlq.emails", "share group mailer", "2"],
    ]
    assert page.links["export"] == "/pipeline?name=export"
    assert page.links["dlq.emails"] == "/dead-letters/dlq.emails"
    with console_of(broker, masks=["bucket"]) as masking:
        assert "denied" not in masking.go("/").text
