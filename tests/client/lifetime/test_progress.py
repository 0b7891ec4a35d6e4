"""Which records of a poll count as finished. That depends on Python's list iterator, so every Python runs this."""

import copy
import json
import pickle
from itertools import islice

import pytest

from rafka.client.poll_progress import PollProgress

ALL = None


@pytest.mark.parametrize(
    ("read", "finished"),
    [
        (len, []),
        (list, ALL),
        (sorted, ALL),
        (pickle.dumps, ALL),
        (any, []),
        (lambda records: list(islice(records, 3)), [1, 2]),
        (lambda records: list(islice(records, 4)), [1, 2, 3]),
        (lambda records: (sum(records), any(records)), ALL),
        (lambda records: records[-1], []),
        (lambda records: records[:3], [1, 2]),
        (lambda records: records[::3], []),
        (lambda records: (records[:2], records[2:]), ALL),
        (lambda records: [records[index] for index in range(4)], ALL),
        (lambda records: [records.pop(0) for _ in range(4)], ALL),
        (lambda records: (records.reverse(), list(islice(records, 3))), []),
        (lambda records: [] + records, ALL),  # noqa: RUF005
        (lambda records: records + [], ALL),  # noqa: RUF005
        (lambda records: PollProgress().watch([0]) + records, ALL),
        (lambda records: [].extend(records), ALL),
        (lambda records: records * 2, ALL),
        (lambda records: 2 * records, ALL),
        (lambda records: records.copy(), ALL),
        (copy.copy, ALL),
        (copy.deepcopy, ALL),
        (json.dumps, ALL),
        (lambda records: max(*records), ALL),
        (lambda records: (records.sort(reverse=True), list(records)), ALL),
        (lambda records: list(reversed(records)), ALL),
        (lambda records: list(islice(reversed(records), 4)), []),
        (lambda records: records[::-1], ALL),
        (lambda records: (records[::2], records[1::2]), ALL),
        (lambda records: (records[-1], records[:-1]), ALL),
        (lambda records: [records[index] for index in (3, 2, 1, 0)], ALL),
        (lambda records: [records[index] for index in (3, 2, 1)], []),
        (lambda records: [records[index] for index in (-1, 0, 1, 2)], [1, 2]),
    ],
)
def test_only_what_was_taken_is_finished(read, finished):
    progress = PollProgress()
    progress.begin_poll()
    read(progress.watch([1, 2, 3, 4]))
    assert progress.finished_part() == finished


def test_a_poll_concatenates_like_any_list():
    progress = PollProgress()
    records = same_records = progress.watch([1, 2])
    rows = same_rows = [0]
    rows += records
    assert same_rows == [0, 1, 2]
    assert progress.finished_part() is ALL
    assert (rows + records, records + rows) == ([0, 1, 2, 1, 2], [1, 2, 0, 1, 2])
    records += [3]
    records *= 2
    assert same_records == [1, 2, 3, 1, 2, 3]


def test_nothing_is_finished_before_a_poll_has_returned():
    progress = PollProgress()
    progress.begin_poll()
    assert progress.finished_part() == []


@pytest.mark.parametrize(
    ("read", "finished"),
    [
        (list, ALL),
        (lambda records: [records[index] for index in range(4)], [1, 2, 3]),
        (lambda records: [records[index] for index in (3, 2, 1, 0)], []),
        (lambda records: [records.pop(0) for _ in range(4)], []),
    ],
)
def test_an_interruption_finishes_the_last_record_only_if_a_loop_has_passed_it(read, finished):
    progress = PollProgress()
    read(progress.watch([1, 2, 3, 4]))
    progress.may_be_interrupted = True
    assert progress.finished_part() == finished


def test_a_copy_of_a_poll_is_a_plain_list():
    records = PollProgress().watch([1, 2])
    assert type(pickle.loads(pickle.dumps(records))) is type(copy.copy(records)) is list
