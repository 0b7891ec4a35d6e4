"""A command that is given a misspelt topic suggests the right name."""

import pytest


@pytest.fixture(scope="module", autouse=True)
def _orders(cli):
    cli("topic create orders")


@pytest.mark.parametrize(
    "line",
    [
        "topic describe order",
        "topic describe ORDERS",
        "topic alter order -p 2",
        "topic config order",
        "topic config order --set retention.ms=1000",
        "topic delete order",
        "topic trim order --all",
        "topic fork order copy",
        "consume order",
        "consume ord* order",
        "produce order x --no-create",
        "erase order --key k",
        "why order 0 0",
        "group reset-offsets billing --to-latest --topic order",
        "balance --topic order --replicas 2",
    ],
)
def test_a_similar_topic_is_suggested(cli, line):
    assert "did you mean orders?" in cli(line, 1).stderr


def test_a_topic_with_another_name_is_not_suggested(cli):
    assert (
        cli("topic describe payments", 1).stderr == "Error: payments: there is no such topic or partition\n"
    )
    assert "there is no topic payments: `rafka topic list` shows" in cli("consume payments", 1).stderr
