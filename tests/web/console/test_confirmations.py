"""A question shows what will happen, or the refusal, and its answer changes nothing but what was shown."""

import re
import time
from pathlib import Path

import pytest

from rafka.client import Admin, Producer, TopicPartition
from rafka.core.config.resource_types import GROUP
from rafka.web.console import pages
from rafka.web.console.app import CHANGES
from rafka.web.console.rendering import STATIC
from tests.web.console.support import Page, commit, reject_all
from tests.web.console.walk import ACTIONS, LIVE_PARTS, PARTS_WITHOUT_BROKER

UNASKED = {
    "topics:create", "produce:one_record", "schemas:register", "schemas:set_compatibility", "connectors:create",
    "users:set_password", "login:log_in", "login:log_out",
}  # fmt: skip
"""The actions that lose nothing, or whose own form asks."""
OUTDATED = "Nothing was done, because this has changed"


@pytest.fixture
def admin(broker):
    with Admin(broker.bootstrap) as opened:
        yield opened


@pytest.fixture
def post(console, topic):
    """Return a function that sends a form, whichever page has it."""
    token = console.go(f"/topics/{topic}/settings").forms["Delete topic"][1]["token"]

    def send(path, /, **fields):
        return Page(console.client, console.client.post(path, data=fields | {"token": token}))

    return send


def test_every_action_that_can_lose_something_asks_through_the_one_function():
    def asks(module, function):
        source = Path(pages.__file__).with_name(f"{module}.py").read_text()
        body = source.partition(f"async def {function}(")[2].partition("\nasync def ")[0]
        return any(call in body for call in ("page.question(", "question_about(", "return await _alter("))

    silent = {name for name in CHANGES.values() if not asks(*name.split(":"))}
    assert silent == UNASKED


def test_the_walk_has_every_action_that_asks_and_every_live_part():
    assert ACTIONS.keys() == {path for path, name in CHANGES.items() if name not in UNASKED}
    templates = "".join(path.read_text() for path in STATIC.with_name("templates").rglob("*.html"))
    live = re.findall(r'<\w+ [^>]*?id="(\w+)"[^>]*?data-(?:refresh|tail)=', templates)
    assert sorted(live) == sorted([*LIVE_PARTS, *PARTS_WITHOUT_BROKER])
    assert templates.count("data-refresh=") == len(live) - 1, "each has an id, and one is the live tail"


def test_a_confirmation_that_no_page_gave_changes_nothing(admin, post, topic):
    assert post(f"/topics/{topic}/delete", confirmed="yes").status == 409
    assert topic in admin.list_topics()


def test_another_transaction_than_the_one_shown_is_not_aborted(broker, post, topic):
    with Producer(broker.bootstrap, transactional_id=topic) as producer:
        with producer.transaction():
            producer.send(topic, b"first", partition=0)
            question = post("/transactions/abort", id=topic)
        assert "has ended" in question.press("Abort transaction").text
        with producer.transaction():
            producer.send(topic, b"second", partition=0)
            assert OUTDATED in question.press("Abort transaction").text
    assert [value for _, value in broker.wait_for(topic, 2)] == [b"first", b"second"]


@pytest.mark.parametrize(
    ("path", "button"),
    [("reset", "Reset offsets"), ("delete", "Delete group"), ("delete-offsets", "Delete offsets")],
)
def test_a_group_that_has_moved_meanwhile_is_left_alone(broker, admin, post, topic, path, button):
    broker.produce(topic, b"a", b"b", partition=0)
    commit(broker, topic, {(topic, 0): 1})
    question = post(f"/group/{path}", id=topic, topic=topic)
    commit(broker, topic, {(topic, 0): 2})
    again = question.press(button)
    assert OUTDATED in again.text
    assert admin.group_offsets(topic) == {TopicPartition(topic, 0): 2}
    again.press(button)
    assert admin.group_offsets(topic).get(TopicPartition(topic, 0), 0) == 0


def test_a_setting_or_quota_that_was_changed_meanwhile_stays(broker, admin, post, topic):
    commit(broker, topic, {(topic, 0): 0})
    questions = [
        post(f"/topics/{topic}/settings", name="retention.ms", value="1d"),
        post("/group/settings", id=topic, name="share.auto.offset.reset", value="latest"),
        post("/quotas", user=topic, key="producer_byte_rate", limit="5"),
        post("/quotas/delete", user=topic, key="producer_byte_rate"),
    ]
    admin.alter_configs(topic, {"retention.ms": "-1"})
    admin.alter_configs(topic, {"share.auto.offset.reset": "earliest"}, GROUP)
    admin.alter_client_quotas({"user": topic}, {"producer_byte_rate": 9000})
    buttons = "Change setting", "Change setting", "Set quota", "Remove quota"
    for question, button in zip(questions, buttons, strict=True):
        assert OUTDATED in question.press(button).text
    assert admin.describe_configs(topic)["retention.ms"].value == "-1"
    assert [quota.values for quota in admin.describe_client_quotas({"user": topic})] == [
        {"producer_byte_rate": 9000}
    ]


@pytest.mark.parametrize(("path", "button"), [("delete", "Delete topic"), ("empty", "Delete records")])
def test_a_topic_that_was_created_again_stays(broker, admin, post, topic, path, button):
    broker.produce(topic, b"old", partition=0)
    question = post(f"/topics/{topic}/{path}")
    admin.delete_topic(topic)
    broker.create_topic(topic, 2)
    broker.produce(topic, b"new", partition=0)
    assert OUTDATED in question.press(button).text
    assert broker.records(topic) == [(None, b"new")]


def test_a_letter_that_a_colleague_has_redriven_is_neither_dismissed_nor_sent_again(broker, post, topic):
    broker.produce(topic, b"job", partition=0)
    reject_all(broker, topic, topic, copies=True)
    queue = f"/dead-letters/dlq.{topic}"
    dismissal, redrive, everything = (
        post(f"{queue}/0/0/dismiss"),
        post(f"{queue}/0/0"),
        post(f"{queue}/dismiss"),
    )
    post(queue).press("Redrive all")
    assert "no longer waits" in dismissal.press("Dismiss letter").text
    assert OUTDATED in redrive.press("Redrive letter").text
    assert OUTDATED in everything.press("Dismiss all").text
    assert len(broker.records(topic)) == 2


def test_a_question_gives_the_refusal_that_would_follow(admin, console, post, topic):
    for value in ("", "soon"):
        assert post(f"/topics/{topic}/settings", name="retention.ms", value=value).status == 400
    admin.alter_configs(topic, {"cleanup.policy": "compact"})
    assert "is only compacted" in post(f"/topics/{topic}/empty").text
    assert "is no dead-letter queue" in console.go(f"/dead-letters/{topic}").text


def test_a_retention_has_a_unit_and_counts_what_it_would_delete(broker, admin, post, topic):
    with Producer(broker.bootstrap) as producer:
        for days in (5, 4, 1):
            producer.send(topic, b"", partition=0, timestamp=int(time.time() - days * 86_400) * 1000)
    question = post(f"/topics/{topic}/settings", name="retention.ms", value="3d")
    assert question.rows == [["retention.ms", "604800000 (7 days)", "259200000 (3 days)"]]
    assert "up to 2 records" in question.text
    question.press("Change setting")
    assert admin.describe_configs(topic)["retention.ms"].value == "259200000"


def test_a_reset_counts_only_records_that_exist_and_names_its_time(broker, admin, post, topic):
    broker.produce(topic, *[b""] * 10, partition=0)
    broker.produce(topic, *[b""] * 3, partition=1)
    commit(broker, topic, {(topic, 0): 1})
    admin.delete_records({TopicPartition(topic, 0): 6})
    assert "skip 4 records" in post("/group/reset", id=topic, to="latest").text
    question = post("/group/reset", id=topic, topic=topic, to="datetime", position="2020-01-05 12:00+01:00")
    assert "new to it, it will read 3 records. The time is 2020-01-05T11:00:00.000Z" in question.text


def test_an_upload_shows_how_its_file_was_read_and_is_sent_once(broker, console, topic):
    question = console.go(f"/topics/{topic}/produce").press("Send file", file=("a.json", b"[1, 2]\n"))
    assert (question.values, broker.records(topic)) == (["1", "2"], [])
    assert "Sent 2 records" in question.press("Send records").text
    assert "was sent already" in question.press("Send records").text
    assert len(broker.wait_for(topic, 2)) == 2


@pytest.mark.parametrize(
    ("bad", "words"),
    [
        (b'{"value": "v"}', "has no key"),
        (b'{"key": "k", "value": "%b"}' % (b"v" * 3000), "max.message.bytes is 2,000"),
    ],
    ids=["key", "size"],
)
def test_a_record_that_its_topic_would_refuse_is_named_before_any_is_sent(
    broker, admin, console, topic, bad, words
):
    admin.alter_configs(topic, {"cleanup.policy": "compact", "max.message.bytes": "2000"})
    data = b'{"key": "k", "value": "v"}\n' * 182 + bad
    page = console.go(f"/topics/{topic}/produce").upload(file=("a.jsonl", data), kind="records")
    assert ("Nothing was sent. Line 183" in page.text, words in page.text) == (True, True)
    assert broker.records(topic, isolation_level="read_uncommitted") == []


def test_an_upload_that_the_broker_refuses_late_leaves_no_record(broker, console, topic):
    data = b'{"value": "v"}\n' * 2500 + b'{"value": "v", "timestamp": 9000000000000}'
    page = console.go(f"/topics/{topic}/produce").upload(file=("a.jsonl", data), kind="records")
    assert "The upload was aborted" in page.text
    assert broker.records(topic) == []


def test_json_that_is_no_json_is_not_produced(broker, console, topic):
    page = console.go(f"/topics/{topic}/produce").press("Send record", value="NaN", value_encoding="json")
    assert ("not valid JSON" in page.text, broker.records(topic)) == (True, [])


def test_each_json_line_is_one_record_even_if_it_is_an_array(console, topic):
    question = console.go(f"/topics/{topic}/produce").press("Send file", file=("a.jsonl", b"[1,2]\n[3,4]\n"))
    assert question.values == ["[1,2]", "[3,4]"]


def test_a_topic_that_has_got_records_since_the_question_stays(broker, post, topic):
    question = post(f"/topics/{topic}/delete")
    broker.produce(topic, b"unseen")
    assert OUTDATED in question.press("Delete topic").text
    assert broker.records(topic) == [(None, b"unseen")]


def test_every_setting_that_deletes_records_counts_them_and_asks_again_for_more(broker, admin, post, topic):
    def change(name, value):
        return post(f"/topics/{topic}/settings", name=name, value=value)

    question = change("retention.ms", "1d")
    broker.produce(topic, ("k", "v"), partition=0, timestamp=int(time.time() - 3 * 86_400) * 1000)
    assert OUTDATED in question.press("Change setting").text
    assert "Now, that is up to 69 B by size." in change("retention.bytes", "1").text
    admin.alter_configs(topic, {"cleanup.policy": "compact", "retention.ms": "86400000"})
    assert "up to 1 record" in change("cleanup.policy", "delete").text


def test_a_confirmation_counts_once(broker, post, topic):
    broker.produce(topic, b"a", partition=0)
    question = post(f"/topics/{topic}/0/0/again")
    question.press("Produce again")
    assert "confirmed this once already" in question.press("Produce again").text
    assert len(broker.records(topic)) == 2
