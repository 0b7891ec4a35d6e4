"""The dead letters and errors of a pipeline that hides fields. tests/leaks searches whole chains of programs."""

import json

import pytest

import rafka.testing
from rafka.connect import ConnectRecord, FatalError, RejectedRecord, RetriableError
from rafka.connect.pipeline.file import PipelineError
from tests.cli.command import CommandLine
from tests.connect.pipeline_files import parsed
from tests.connect.support import drain

TOPICS = 'source = { type = "topic", topic = "in" }\nsink = { type = "topic", topic = "out" }\n'
MASK = '{ type = "mask", fields = ["ssn"] }'
HIDING = f'transform = [{MASK}, {{ type = "cast", fields = {{ weight = "int" }} }}]\n'
LETTERS = 'dead_letters = "letters"\n'
BAD_ROW = json.dumps({"ssn": "444-55", "weight": "unknown"}).encode()


@pytest.fixture
def broker():
    with rafka.testing.broker(topics={"in": 1}) as running:
        yield running


def only_letter(broker, text, *folder):
    (task,) = parsed(text, *folder).tasks
    drain(broker, task)
    (letter,) = broker.records("letters", details=True)
    return letter, {name.removeprefix("__connect.errors."): text.decode() for name, text in letter.headers}


def test_a_letter_has_the_position_and_a_redrive_reads_the_record_there(broker):
    broker.produce("in", BAD_ROW, key="k", headers={"ssn": "444-55"})
    letter, notes = only_letter(broker, LETTERS + TOPICS + HIDING)
    assert (letter.key, letter.value, "444-55" in str(notes)) == (None, None, False)
    assert (notes["topic"], notes["offset"]) == ("in", "0")
    assert notes["exception.message"] == "its field weight cannot become int"
    CommandLine(broker.bootstrap)("dead-letters redrive letters --yes")
    assert broker.records("in") == [(b"k", BAD_ROW)] * 2


def test_a_redrive_does_not_take_the_record_of_a_later_topic_of_the_same_name(broker):
    broker.produce("in", BAD_ROW)
    only_letter(broker, LETTERS + TOPICS + HIDING)
    broker.delete_topic("in")
    broker.create_topic("in")
    broker.produce("in", b"another")
    CommandLine(broker.bootstrap)("dead-letters redrive letters --yes", code=3)
    assert broker.records("in") == [(None, b"another")]


def test_the_letter_of_a_file_names_its_line(broker, tmp_path):
    (tmp_path / "in.csv").write_text("ssn,weight\n111-22,70\n444-55,unknown\n")
    ends = 'source = { type = "file", path = "in.csv" }\nsink = { type = "topic", topic = "out" }\n'
    letter, notes = only_letter(broker, LETTERS + ends + HIDING, tmp_path)
    assert (letter.value, notes["place"]) == (None, "in.csv:3")


def test_a_source_that_cannot_read_again_needs_plain_letters():
    text = (
        LETTERS + 'source = { type = "http", listen = "127.0.0.1:0" }\nsink = { type = "topic" }\n' + HIDING
    )
    with pytest.raises(PipelineError, match="set plain_letters = true at the top"):
        parsed(text)
    (task,) = parsed("plain_letters = true\n" + text).tasks
    assert task.dead_letter(ConnectRecord(BAD_ROW), "too heavy").value == BAD_ROW


def test_the_errors_of_a_function_lose_their_messages(tmp_path):
    (tmp_path / "calls.py").write_text(
        "def call(record):\n    raise {'1': ValueError, '2': TimeoutError}[record.key](record.value)"
    )
    transforms = f'transform = [{{ type = "python", function = "calls.py:call" }}, {MASK}]'
    (task,) = parsed(TOPICS + transforms, tmp_path).tasks
    with pytest.raises(RetriableError, match=r"^a transform raised TimeoutError$"):
        task.transformed(ConnectRecord(BAD_ROW, "2"))
    with pytest.raises(RejectedRecord) as rejection:
        task.transformed(ConnectRecord(BAD_ROW, "1"))
    with pytest.raises(FatalError, match=r"rejected: calls\.py:call raised ValueError; to set it aside"):
        task.dead_letter(ConnectRecord(BAD_ROW), rejection.value)


def test_a_field_of_an_envelope_must_be_hidden_in_the_old_row_too():
    with pytest.raises(PipelineError, match=r"add before\.ssn, and set optional = true"):
        parsed(TOPICS + 'transform = [{ type = "mask", fields = ["after.ssn"] }]')
    mask = '{ type = "mask", fields = ["after.ssn", "before.ssn"], optional = true }'
    (task,) = parsed(f"{TOPICS}transform = [{mask}]").tasks
    for before in (None, {"ssn": "444-55"}):
        (record,) = task.transformed(ConnectRecord({"before": before, "after": {"ssn": "444-55"}}))
        assert record.value == {"before": before and {"ssn": "***"}, "after": {"ssn": "***"}}
