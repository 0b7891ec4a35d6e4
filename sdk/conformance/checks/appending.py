"""Appending: each record once and in order, whatever happens to the answers."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

from sdk.conformance.expectations import require, require_equal
from sdk.conformance.kit import Kit, refused, with_short_timeout
from sdk.conformance.notary import Notary, compact
from sdk.conformance.partition import OPEN_MAX, Partition, appended, records_of
from sdk.conformance.records import AWKWARD, TIME, Json, Record, numbered, stored, string
from sdk.conformance.scripted import Command, Script, ScriptedBroker

NOTARY: Final = Notary()
Fault = Callable[[Partition, Command], str | None]
"""Handles an APPEND, and returns its completion, or None for no answer."""


def check_contents_arrive_unchanged(kit: Kit) -> None:
    partition = Partition(start=2**62 + 1)
    batches = [AWKWARD, [Record(b"x" * 200_000, time=TIME)], [Record(b'"' * 100, b"k" * 100)] * 1000]
    results = kit.client(_serving(partition)).append(*batches)
    _require_stored(partition, batches, results)


def check_answers_in_any_order_and_in_pieces(kit: Kit) -> None:
    partition, batches = Partition(), _batches(16)
    _require_stored(partition, batches, kit.client(_serving(partition), dribbles=True).append(*batches))


def check_cuts_store_nothing_twice(kit: Kit) -> None:
    _append_through(kit, {0: _lose_the_answer, 3: _lose_the_command, 7: _lose_the_answer, 12: _say_bye})


def check_unavailable_is_repeated_under_the_same_producer(kit: Kit) -> None:
    _append_through(kit, {2: _be_unavailable, 8: _store_and_be_unavailable})


def check_a_forgotten_producer_is_replaced(kit: Kit) -> None:
    _append_through(kit, {6: _forget_the_producer})


def check_a_new_producer_waits_for_its_first_answer(kit: Kit) -> None:
    partition, batches = Partition(), _batches(8)

    def script(broker: ScriptedBroker) -> None:
        for burst in broker.bursts("APPEND"):
            require(partition.records or len(burst) == 1, "a new producer has several APPENDs open")
            for command in burst:
                command.complete(partition.append(command))

    _require_stored(partition, batches, kit.client(script).append(*batches))


def check_a_referral_is_followed(kit: Kit) -> None:
    partition, batches = Partition(), _batches(12)
    leader = kit.broker(_serving(partition))

    def former_leader(broker: ScriptedBroker) -> None:
        for command in broker.commands("APPEND"):
            completion = partition.append(command) if len(partition.records) < 6 else ""
            command.complete(completion if len(partition.records) < 4 else leader.referral)

    _require_stored(partition, batches, kit.client(former_leader).append(*batches))


def check_a_refusal_fails_only_its_call(kit: Kit) -> None:
    partition, batches = Partition(), _batches(10)
    refuse: Fault = lambda _partition, _command: "NO [TOOBIG] the records are too large"  # noqa: E731
    results = kit.client(_serving(partition, {3: refuse})).append(*batches)
    failure = results.pop(3)
    require_equal(failure.get("error"), "TOOBIG", "the result of the refused call")
    require(
        not failure.get("maybe_stored"), "a call whose only attempt was refused is said to be maybe stored"
    )
    _require_stored(partition, [*batches[:3], *batches[4:]], results)


def check_a_refused_repeat_may_be_stored(kit: Kit) -> None:
    def script(fault: Fault, refusal: str, broker: ScriptedBroker) -> None:
        command = broker.expect("APPEND orders/0")
        if completion := fault(Partition(), command):
            command.complete(completion)
        broker.expect("APPEND orders/0").complete(f"NO [{refusal}] not this time")

    for fault, refusal in (
        (_lose_the_answer, "NOPERM"),
        (_say_bye, "TOOBIG"),
        (_store_and_be_unavailable, "CONFLICT 1"),
        (_lose_the_answer, "SEQUENCE"),
    ):
        subject = f"a repeat that gets {refusal}"
        with refused(subject, refusal.split()[0]) as failures:
            kit.client(partial(script, fault, refusal)).append_one(numbered(1), at="0")
        require(failures[0].maybe_stored, f"{subject} is said to have stored nothing")


def check_refused_repeats_of_open_appends_store_nothing_twice(kit: Kit) -> None:
    def script(partition: Partition, refusal: str, broker: ScriptedBroker) -> None:
        for number, burst in enumerate(broker.bursts("APPEND")):
            for command in burst:
                is_repeat = any(one.key == records_of(command)[0].key for one in partition.records)
                producer = tuple(command.option("SEQUENCE", 2) or ())
                is_refused = is_repeat and producer in partition.producers
                completion = f"NO [{refusal}] not this time" if is_refused else partition.append(command)
                if number != 1:
                    command.complete(completion)
            if number == 1:
                burst[0].peer.cut()

    for refusal in ("NOPERM", "SEQUENCE"):
        partition, batches = Partition(), _batches(8)
        results = kit.client(partial(script, partition, refusal)).append(*batches)
        sent = [record[:3] for batch in batches for record in batch]
        require_equal([one[:3] for one in partition.records], sent, "the stored records")
        denied = [one for one in results if "error" in one and not one.get("maybe_stored")]
        require_equal(denied[:1] or None, None, "the failures that deny stored records")


def check_a_conditional_append(kit: Kit) -> None:
    partition, batches = Partition(), _batches(4)
    client = kit.client(_serving(partition, {1: _lose_the_answer}))
    results = [client.append_one(batches[0], at="0")]
    results.append(client.append_one(batches[1], at=partition.records[-1].position))
    with refused("a position before the end", "CONFLICT"):
        client.append_one(batches[2], at="1")
    with refused("a position with another hash", "CONFLICT"):
        client.append_one(batches[2], at=f"{len(partition.records)}@{'0' * 64}")
    results.append(client.append_one(batches[3]))
    _require_stored(partition, [*batches[:2], batches[3]], results)


def check_an_append_after_a_timeout_is_no_repeat(kit: Kit) -> None:
    def attempt(timeout: int) -> None:
        partition = Partition()

        def script(broker: ScriptedBroker) -> None:
            for command in broker.commands("APPEND"):
                completion = partition.append(command)
                if records_of(command)[0].value != b"unanswered":
                    command.complete(completion)

        client = kit.driver.connect(kit.broker(script).address, timeout=timeout)
        with refused("an APPEND without an answer", "UNAVAILABLE") as failures:
            client.append_one([Record(b"unanswered")])
        is_denied = partition.records and not failures[0].maybe_stored
        require(not is_denied, "an APPEND without an answer is said to have stored nothing")
        result = client.append_one([Record(b"next")])
        hashes = [record.hash for record in partition.records if record.value == b"next"]
        require_equal(hashes, [result["hash"]], "the hashes of the next record")

    with_short_timeout(attempt)


def check_the_acknowledged_hash(kit: Kit) -> None:
    def append(change: Callable[[Record], Record]) -> Json:
        def script(broker: ScriptedBroker) -> None:
            command = broker.expect("APPEND orders/0")
            command.complete(appended(0, change(stored(records_of(command))[-1])))

        return kit.client(script).append_one(numbered(2))

    require_equal(append(lambda last: last._replace(time=5))["time"], 5, "a time that the broker has set")
    with refused("the hash of another value", "INTEGRITY"):
        append(lambda last: last._replace(value=b"other"))


def check_a_receipt_is_verified(kit: Kit) -> None:
    for keys in ([NOTARY.key], None):
        result = _append_with_receipt(kit, lambda batch: NOTARY.receipt([batch], 0, 2), keys)
        require_equal(result["receipt"]["hash"], result["hash"], "the receipt's hash")
        reply = kit.driver.call("verify", document=result["receipt"], keys=[NOTARY.key])
        require_equal(reply["valid"], True, "the verdict on the receipt that the SDK has returned")


def check_a_wrong_receipt_is_refused(kit: Kit) -> None:
    forgeries: dict[str, Callable[[list[Record]], Json]] = {
        "of a stranger": lambda batch: Notary("stranger").receipt([batch], 0, 2),
        "of another record": lambda batch: NOTARY.receipt([batch], 0, 1),
        "of other contents": lambda batch: NOTARY.receipt([[one._replace(key=b"") for one in batch]], 0, 2),
        "of another topic": lambda batch: NOTARY.receipt([batch], 0, 2, topic="other"),
        "of another partition": lambda batch: NOTARY.receipt([batch], 0, 2, partition=1),
        "with a wrong path": lambda batch: {**NOTARY.receipt([batch], 0, 2), "path": [batch[0].hash]},
    }
    for subject, forge in forgeries.items():
        with refused(f"a receipt {subject}", "INTEGRITY"):
            _append_with_receipt(kit, forge, [NOTARY.key])
    with refused("a key that the broker lists, but the user does not trust", "INTEGRITY"):
        _append_with_receipt(kit, lambda batch: NOTARY.receipt([batch], 0, 2), [Notary("other").key])
    with refused("a missing receipt", "UNPROVEN"):
        _append_with_receipt(kit, lambda _: {}, [NOTARY.key])


def _append_with_receipt(kit: Kit, prove: Callable[[list[Record]], Json], keys: list[str] | None) -> Json:
    def script(broker: ScriptedBroker) -> None:
        command, partition = broker.expect("APPEND orders/0"), Partition(start=2**62 + 1)
        require(command.option("RECEIPT") is not None, f"no receipt is asked for: `{command}`")
        completion, receipt = partition.append(command), prove(partition.records)
        command.data(b"RECEIPT " + string(compact(receipt)) if receipt else b'UNPROVEN "receipts are off"')
        command.complete(completion)

    broker = kit.broker(script, keys=compact(NOTARY.keys()))
    return kit.driver.connect(broker.address, keys=keys).append_one(numbered(3), receipt=True)


def _batches(count: int) -> list[list[Record]]:
    """Return batches of one to three records, whose keys are the number of their batch."""
    return [[one._replace(key=b"%d" % index) for one in numbered(1 + index % 3)] for index in range(count)]


def _serving(partition: Partition, faults: Mapping[int, Fault] | None = None) -> Script:
    """Return a script that answers the latest APPEND first. faults: for the first sight of a batch, by its number."""
    return partial(_serve, partition, {b"%d" % number: fault for number, fault in (faults or {}).items()})


def _serve(partition: Partition, faults: dict[bytes, Fault], broker: ScriptedBroker) -> None:
    for burst in broker.bursts("APPEND"):
        # A repeat that follows its unanswered attempt is the same APPEND.
        distinct = {(command.peer, *(command.option("SEQUENCE", 3) or ())) for command in burst}
        most = max(Counter(one[:3] for one in distinct).values())
        require(most <= OPEN_MAX, f"{most} APPENDs are open at once")
        answers = []
        for command in burst:
            require_equal(command.words[0], "orders/0", "the partition")
            if not command.peer.is_cut:
                fault = faults.pop(records_of(command)[0].key or b"", Partition.append)
                answers.append((command, fault(partition, command)))
        for command, completion in reversed(answers):
            if completion:
                command.complete(completion)


def _append_through(kit: Kit, faults: Mapping[int, Fault]) -> None:
    partition, batches = Partition(), _batches(16)
    _require_stored(partition, batches, kit.client(_serving(partition, faults)).append(*batches))


def _require_stored(partition: Partition, batches: Sequence[Sequence[Record]], results: list[Json]) -> None:
    require_equal([result for result in results if "error" in result][:1] or None, None, "the failures")
    sent = [record for batch in batches for record in batch]
    require_equal([one[:3] for one in partition.records], [one[:3] for one in sent], "the stored records")
    for record, original in zip(partition.records, sent, strict=True):
        require(original.time in (None, record.time), f"the time {original.time} became {record.time}")
    first = 0
    for batch, result in zip(batches, results, strict=True):
        last = partition.records[first + len(batch) - 1]
        offsets = {"partition": 0, "first": str(partition.start + first), "last": str(last.offset)}
        expected = {**offsets, "time": last.time, "hash": last.hash}
        require_equal({name: result.get(name) for name in expected}, expected, "a result")
        first += len(batch)


def _lose_the_command(_partition: Partition, command: Command) -> None:
    command.peer.cut()


def _lose_the_answer(partition: Partition, command: Command) -> None:
    command.peer.send(f"{command.tag} {partition.append(command)}".encode()[:-20])
    command.peer.cut()


def _say_bye(partition: Partition, command: Command) -> None:
    partition.append(command)
    command.peer.send(b"* BYE the broker is shutting down\r\n")
    command.peer.cut()


def _be_unavailable(_partition: Partition, _command: Command) -> str:
    return "NO [UNAVAILABLE] too few replicas"


def _store_and_be_unavailable(partition: Partition, command: Command) -> str:
    partition.append(command)
    return "NO [UNAVAILABLE] the replicas did not answer in time"


def _forget_the_producer(partition: Partition, command: Command) -> str:
    partition.producers.clear()
    return partition.append(command)
