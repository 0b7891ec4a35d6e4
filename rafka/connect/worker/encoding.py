"""Transforms and encodes the records of a batch, of which any may be rejected."""

from collections.abc import Callable, Sequence
from typing import Generic, NamedTuple, TypeVar

from rafka.connect.errors import RejectedRecord
from rafka.connect.pipeline.topics import TopicEncoder
from rafka.connect.records import ConnectRecord, EncodedRecord

Input = TypeVar("Input")


class EncodedBatch(NamedTuple, Generic[Input]):
    """What has become of a batch's input. An input that is rejected has no record at all."""

    records: list[EncodedRecord]
    inputs: Sequence[Input]
    """For each of the records, the input that it was made of."""
    rejected: list[tuple[Input, RejectedRecord]]


def encode_batch(
    inputs: Sequence[Input], transform: Callable[[Input], list[ConnectRecord]] | None, encode: TopicEncoder
) -> EncodedBatch[Input]:
    """Encode what `transform` makes of each input. Without a transform, the inputs are records."""
    errors: dict[int, RejectedRecord] = {}
    records: Sequence[ConnectRecord] = inputs  # type: ignore[assignment]
    indices: Sequence[int] = range(len(inputs))
    if transform is not None:
        records, indices = [], []
        for index, each_input in enumerate(inputs):
            try:
                results = transform(each_input)
            except RejectedRecord as error:
                errors[index] = error
                continue
            records += results
            indices += [index] * len(results)
    encoded = encode.each(records)
    if set(map(type, encoded)) != {EncodedRecord}:
        for index, result in zip(indices, encoded, strict=True):
            if isinstance(result, RejectedRecord):
                errors.setdefault(index, result)
        encoded = [result for index, result in zip(indices, encoded, strict=True) if index not in errors]
        indices = [index for index in indices if index not in errors]
    rejected = [(inputs[index], errors[index]) for index in sorted(errors)]
    return EncodedBatch(list(encoded), list(map(inputs.__getitem__, indices)), rejected)  # type: ignore[arg-type]
