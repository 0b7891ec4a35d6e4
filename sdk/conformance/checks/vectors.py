"""What an SDK computes without a broker: hashes, partitions and verdicts on proofs."""

from collections.abc import Iterator
from typing import Final

from rafka.client.partitioner import partition_of
from sdk.conformance.expectations import require_equal
from sdk.conformance.kit import Kit
from sdk.conformance.notary import Notary, with_record
from sdk.conformance.records import AWKWARD, Json, Record, encoded, numbered, stored

NOTARY: Final = Notary()
FAR: Final = 2**62 + 1
"""An offset that a double cannot hold."""
Case = tuple[str, Json]


def check_record_hashes(kit: Kit) -> None:
    extremes = [Record(b"x", time=-1, offset=2**63 - 1), Record(b"x" * 70_000, time=0)]
    for record in (*stored(AWKWARD), *stored(AWKWARD[:2], FAR), *extremes):
        found = kit.driver.call("hash", offset=str(record.offset), record=record.as_json())["hash"]
        require_equal(found, record.hash, f"the hash of {record!r:.200}")


def check_partitions_of_keys(kit: Kit) -> None:
    for key in (
        *(bytes(range(256 - length, 256)) for length in range(10)),
        b"alice",
        b"a-longer-key-of-21-by",
    ):
        for partitions in (7, 2**31 - 1):
            found = kit.driver.call("partition", key=encoded(key), partitions=partitions)["partition"]
            require_equal(found, partition_of(key, partitions), f"{key!r} in {partitions} partitions")


def check_good_heads_and_receipts(kit: Kit) -> None:
    cases = [("an empty head", NOTARY.head([])), ("a head", NOTARY.head(_batches(3)))]
    for size in (1, 2, 3, 6, 7):
        cases += [
            (f"the last record of batch {batch} of {size}", NOTARY.receipt(_batches(size), batch, batch))
            for batch in range(size)
        ]
    cases += [(f"record {index} of 7", NOTARY.receipt(_batches(7), 6, index)) for index in range(7)]
    cases.append(("a receipt at a large offset", NOTARY.receipt(_batches(3, FAR), 2, 1)))
    cases.append(("a receipt with an unknown field", {**NOTARY.receipt(_batches(1), 0, 0), "later": [1.5]}))
    awkward = stored(AWKWARD)
    for index, record in enumerate(awkward):
        cases.append((f"a receipt with {record}", with_record(NOTARY.receipt([awkward], 0, index), record)))
    for subject, document in cases:
        _judge(kit, subject, document, is_valid=True)


def check_tampered_heads_and_receipts(kit: Kit) -> None:
    batches = _batches(7)
    good = with_record(NOTARY.receipt(batches, 4, 2), batches[4][2])
    bare = NOTARY.receipt(batches, 4, 2)
    cases = [
        *_tampered("a head", NOTARY.head(batches)),
        *_tampered("a receipt", good),
        ("a head of a stranger", Notary("stranger").head(batches)),
        ("a receipt of a stranger", Notary("stranger").receipt(batches, 4, 2)),
        ("a batch that a stranger signed", Notary("stranger").signed(bare)),
        ("an offset at the head's end", NOTARY.signed({**bare, "offset": bare["head"]["end"]})),
        ("an offset before the head's start", NOTARY.receipt(batches, 0, 0, start=1)),
        ("an index beyond the batch", {**NOTARY.receipt(batches, 0, 0), "index": 1}),
        ("a negative index", {**NOTARY.receipt(batches, 0, 0), "index": -1}),
        ("a signed hash outside the batch", NOTARY.signed({**bare, "hash": batches[3][0].hash})),
        ("a batch outside the tree", NOTARY.receipt(batches, 4, 2, root=bare["hash"])),
        ("a large offset, changed by 1", {**NOTARY.receipt(_batches(3, FAR), 2, 1), "offset": FAR + 5}),
        ("an empty value for none", with_record(bare, batches[4][2]._replace(key=b""))),
        ("an empty document", {}),
    ]
    for subject, document in cases:
        _judge(kit, subject, document, is_valid=False)


def check_good_consistency_proofs(kit: Kit) -> None:
    for size in (0, 1, 2, 4, 7, 8):
        batches = _batches(size)
        for earlier in range(size + 1):
            proof, head = NOTARY.consistency(batches, earlier), NOTARY.head(batches[:earlier])
            _judge(kit, f"the proof from {earlier} to {size} batches", proof, head, is_valid=True)
    successor = Notary("successor")
    proof = successor.consistency(_batches(5), 3, broker=2)
    keys, head = [NOTARY.key, successor.key], NOTARY.head(_batches(3))
    reply = kit.driver.call("verify", document=proof, earlier=head, keys=keys)
    require_equal(reply["valid"], True, "the verdict on heads of two brokers")


def check_tampered_consistency_proofs(kit: Kit) -> None:
    batches = _batches(7)
    fork = [[batches[0][0]._replace(value=b"rewritten")], *batches[1:]]
    for size in (3, 4):
        proof, head = NOTARY.consistency(batches, size), NOTARY.head(batches[:size])
        forked = NOTARY.consistency(fork, size)
        cases = [
            *_tampered(f"a proof from {size} batches", proof),
            ("the proof of a fork", forked),
            ("a fork that names the earlier root", {**forked, "root": head["root"]}),
            ("a fork of the same size", {**NOTARY.consistency(fork[:size], size), "root": head["root"]}),
            ("a proof without a path", {**proof, "path": []}),
            ("a tree that has shrunk", {**proof, "path": [], "head": NOTARY.head(batches[:2])}),
            ("a proof from another size", NOTARY.consistency(batches, 5)),
            ("a proof of a stranger", Notary("stranger").consistency(batches, size)),
        ]
        for name, other in {"cluster": "other", "topic_id": "B" * 22, "partition": 1, "start": 1}.items():
            cases.append((f"a proof with another {name}", NOTARY.consistency(batches, size, **{name: other})))
        for subject, document in cases:
            _judge(kit, subject, document, head, is_valid=False)
        _judge(kit, "a proof from a stranger's head", proof, Notary("x").head(batches[:size]), is_valid=False)


def _batches(count: int, start: int = 0) -> list[list[Record]]:
    """Return batches of one record, two records and so on."""
    return [stored(numbered(index + 1), start + index * (index + 1) // 2) for index in range(count)]


def _judge(kit: Kit, subject: str, document: Json, earlier: Json | None = None, *, is_valid: bool) -> None:
    reply = kit.driver.call("verify", document=document, earlier=earlier, keys=[NOTARY.key])
    require_equal(reply["valid"], is_valid, f"the verdict on {subject}")


def _tampered(subject: str, document: Json) -> Iterator[Case]:
    """Yield a document with each field changed, and with each field missing."""
    for name, value in document.items():
        if name == "broker":  # no signature covers it
            continue
        if name != "record" and not subject.endswith("record"):
            yield f"{subject} without {name}", {key: one for key, one in document.items() if key != name}
        if isinstance(value, dict):
            yield from (
                (what, {**document, name: one}) for what, one in _tampered(f"{subject}'s {name}", value)
            )
        else:
            yield from (
                (f"{subject} with {name} {one!r:.80}", {**document, name: one}) for one in _changed(value)
            )


def _changed(value: object) -> list[object]:
    match value:
        case int():
            return [value + 1]
        case str():
            return [("1" if value[0] == "0" else "0") + value[1:], value[:-2]]
        case [first, *rest]:
            return [[_changed(first)[0], *rest], [first, *rest][:-1], [first, *rest, first]]
        case []:
            return [[["name", None]]]
        case _:
            return ["AA=="]
