"""Transforms and encodes the runs of a batch, of whose records any may be rejected."""

from collections.abc import Sequence
from itertools import repeat

from rafka.connect.pipeline.topics import TopicEncoder
from rafka.connect.records import EncodedRecord
from rafka.connect.runs import ConnectRun, Rejections, in_order, without
from rafka.connect.worker.task import ConnectTask, TransformedRuns


def encode_batch(
    task: ConnectTask, encode: TopicEncoder, runs: list[ConnectRun], rejected: Rejections
) -> TransformedRuns:
    """Return the encoded runs. An input of which one result cannot be encoded is in `rejected`, and has no record."""
    runs, inputs = task.transformed_runs(runs, rejected)
    unencodable: Rejections = {}
    runs = encode.runs(runs, unencodable)
    if unencodable:
        for number in sorted(unencodable):
            rejected.setdefault(inputs[number], unencodable[number])
        runs = without(runs, {number for run in runs for number in run.numbers if inputs[number] in rejected})
    return TransformedRuns(runs, inputs)


def encoded_records(runs: Sequence[ConnectRun]) -> list[EncodedRecord]:
    """Return the records of encoded runs, in their order."""
    fields = [
        zip(repeat(run.topic), run.keys, run.values, run.headers, run.timestamps, repeat(run.partition))
        for run in runs
    ]
    # `tuple.__new__` saves the cost of the constructor.
    return in_order(runs, [map(tuple.__new__, repeat(EncodedRecord), of_run) for of_run in fields])
