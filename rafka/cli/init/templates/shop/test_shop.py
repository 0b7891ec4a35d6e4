"""Runs the whole shop, with a broker and a copy of the files that only this test uses."""

import json

import httpx2

from rafka.testing import Project


def test_paid_orders_reach_the_report(rafka_project: Project) -> None:
    """A declined order is missing from the report, and waits as a dead letter."""
    with httpx2.Client(base_url=rafka_project.url("web"), timeout=30, trust_env=False) as web:
        for amount in (19.99, 5000, 5):
            assert web.post("/orders", json={"customer": "ada", "amount": amount}).status_code == 202

        expected = [{"customer": "ada", "orders": 2, "total": "24.99"}]
        rafka_project.wait_until(lambda: web.get("/report").json() == expected)

    [(_, letter)] = rafka_project.wait_until(lambda: rafka_project.broker.records("dlq.shop-jobs"))
    assert json.loads(letter or b"")["args"]["amount"] == "5000"
