"""Transforms and encodes the runs of a batch, of whose records any may be rejected."""

from rafka.connect.pipeline.topics import TopicEncoder
from rafka.connect.runs import ConnectRun, Rejections, without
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
