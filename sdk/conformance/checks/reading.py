"""Fetching and subscribing: each record once, checked, and at the reader's pace."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from sdk.conformance.expectations import require, require_equal, rounds
from sdk.conformance.kit import Kit, refused, with_short_timeout
from sdk.conformance.partition import fetched
from sdk.conformance.records import AWKWARD, TIME, Json, Record, numbered, stored
from sdk.conformance.scripted import CREDIT_MAX, Command, ScriptedBroker

FAR: Final = 2**62 + 1
LOG: Final = stored(numbered(10))


def check_fetch_reads_any_valid_response(kit: Kit) -> None:
    log = stored(AWKWARD * 2, FAR)

    def script(broker: ScriptedBroker) -> None:
        command = broker.expect("FETCH orders/0")
        command.data(b'FUTURE (a (b "c)") NIL) {4}\r\n\r\n\r\n 7')
        command.data(*(record.as_line() for record in log[: len(AWKWARD)]))
        command.data(
            *(record.as_line(literals=True) + b" 1 (more {0}\r\n)" for record in log[len(AWKWARD) :])
        )
        end = FAR + len(log)
        command.complete(f'OK [NEXT {end} END {end} FUTURE (1)] "text (for [people, grüße')

    require_equal(kit.client(script, dribbles=True).fetch(str(FAR)), _received(log), "the records")


def check_fetch_goes_on_to_the_limit_or_the_end(kit: Kit) -> None:
    log = stored([*numbered(7), Record(bytes(range(256)) * 8192), *numbered(2)])
    client = kit.client(partial(_serve_fetches, log))
    require_equal(client.fetch(log[0].position), _received(log[1:]), "the records to the end")
    require_equal(client.fetch("2", limit=4), _received(log[2:6]), "four records")
    require_equal(client.fetch(log[-1].position), [], "the records after the end")


def check_fetch_passes_what_has_vanished(kit: Kit) -> None:
    def script(broker: ScriptedBroker) -> None:
        command = broker.expect("FETCH orders/0")
        command.data("VANISHED 0 2 DELETED")
        command.complete("OK [NEXT 3 END 7]")
        command = broker.expect("FETCH orders/0")
        require(command.words[1].startswith("3:"), f"after a gap the broker expected 3, and got `{command}`")
        command.data(LOG[3].as_line(), "VANISHED 4 4 COMPACTED", LOG[5].as_line(), "VANISHED 6 6 TRANSACTION")
        command.complete("OK [NEXT 7 END 7]")

    require_equal(kit.client(script).fetch(), _received([LOG[3], LOG[5]]), "the records")


def check_fetch_survives_a_cut_and_a_referral(kit: Kit) -> None:
    leader = kit.broker(partial(_serve_fetches, LOG))

    def script(broker: ScriptedBroker) -> None:
        command = broker.expect("FETCH orders/0")
        command.data(LOG[0].as_line())
        command.peer.cut()
        broker.expect("FETCH orders/0").complete("NO [UNAVAILABLE] there is no leader")
        for command in broker.commands("FETCH"):
            command.complete(leader.referral)

    require_equal(kit.client(script).fetch(), _received(LOG), "the records")


def check_fetch_reports_errors(kit: Kit) -> None:
    def script(broker: ScriptedBroker) -> None:
        command = broker.expect("FETCH orders/0")
        require_equal(command.words[1].partition(":")[0], LOG[4].position, "the position")
        command.complete("NO [DIVERGED] the record at 4 is another one")
        broker.expect("FETCH orders/0").complete("NO [NOPERM] the user may not read it")
        command = broker.expect("FETCH orders/0")
        command.data(_forged(LOG[0]))
        command.complete("OK [NEXT 1 END 1]")

    client = kit.client(script)
    with refused("a position of another log", "DIVERGED"):
        client.fetch(LOG[4].position)
    with refused("a fetch without the right", "NOPERM"):
        client.fetch()
    with refused("a record with a wrong hash", "INTEGRITY"):
        client.fetch()


def check_search_goes_on_to_the_limit_or_the_end(kit: Kit) -> None:
    key, hits, end = b'a "key"\r\n', [FAR + 1, FAR + 2, FAR + 3, FAR + 25], FAR + 30

    def script(broker: ScriptedBroker) -> None:
        broker.expect("SEARCH orders/0").peer.cut()
        for command in broker.commands("SEARCH"):
            conditions = [command.option(name) for name in ("KEY", "SINCE", "BEFORE")]
            require_equal(conditions, [[key.decode()], ["0"], [str(TIME)]], "the key and the times")
            start, limit = (int((command.option(name) or ["1000"])[0]) for name in ("FROM", "LIMIT"))
            found = [offset for offset in hits if start <= offset < start + 10][:limit]
            command.data("FUTURE 7", " ".join(["FOUND", *map(str, found)]))
            following = found[-1] + 1 if len(found) == limit else min(start + 10, end)
            command.complete(f"OK [NEXT {following} END {end}]")

    search = partial(kit.client(script).search, key=key, since=0, before=TIME)
    require_equal(search(FAR), hits, "the offsets on both sides of an empty page")
    require_equal(search(FAR, 2), hits[:2], "two offsets")
    require_equal(search(FAR + 3, 2), hits[2:], "two offsets of different pages")
    require_equal(search(end), [], "the offsets after the end")


def check_subscribe_resumes_after_a_cut_anywhere(kit: Kit) -> None:
    log = stored(numbered(8), FAR)

    def script(broker: ScriptedBroker) -> None:
        position = str(FAR)
        # Each connection ends within a record: in its hash, its announcement, its literal, before the line's end.
        for whole, torn, missing in zip(log, log[1:], (60, 11, 8, 6, 2, 1), strict=False):
            idle = broker.expect(f"IDLE orders/0 {position}")
            idle.data(f"READY {whole.offset}")
            idle.push([whole])
            idle.peer.send(idle.line(torn.as_line(literals=True))[:-missing])
            idle.peer.cut()
            position = whole.position
        idle = broker.expect(f"IDLE orders/0 {position}")
        idle.data(f"READY {log[6].offset}")
        idle.push(log[6:])

    require_equal(kit.client(script).subscribe(str(FAR)).take(8), _received(log), "the records")


def check_subscribe_resumes_where_it_began_and_after_a_gap(kit: Kit) -> None:
    def new_leader(broker: ScriptedBroker) -> None:
        idle = broker.expect("IDLE orders/0 8")
        idle.data("READY 8", "FUTURE 1")
        idle.push([LOG[8]])

    leader = kit.broker(new_leader)

    def script(broker: ScriptedBroker) -> None:
        idle = broker.expect("IDLE orders/0 *")
        idle.data("READY 5")
        idle.peer.cut()
        idle = broker.expect("IDLE orders/0 5")
        idle.data("READY 5")
        idle.push([LOG[5], "VANISHED 6 7 TRANSACTION"])
        idle.complete(leader.referral)

    require_equal(kit.client(script).subscribe("*").take(2), _received([LOG[5], LOG[8]]), "the records")


def check_subscribe_reports_deleted_records_and_goes_on(kit: Kit) -> None:
    def script(broker: ScriptedBroker) -> None:
        idle = broker.expect("IDLE orders/0 0")
        idle.data("READY 0")
        idle.push(["VANISHED 0 1 DELETED", LOG[2], "VANISHED 3 5 DELETED", "VANISHED 6 6 COMPACTED", LOG[7]])

    reader = kit.client(script).subscribe()
    with refused("a subscription that retention has overtaken", "DELETED") as refusals:
        reader.take(2)
    require_equal(refusals[0].records, _received([LOG[2]]), "the records before the error")
    require("3 to 5" in str(refusals[0]), f"the error does not name the offsets 3 to 5: {refusals[0]}")
    require_equal(reader.take(1), _received([LOG[7]]), "the records after the error")


def check_subscribe_ends_if_the_log_has_diverged(kit: Kit) -> None:
    def script(broker: ScriptedBroker) -> None:
        idle = broker.expect(f"IDLE orders/0 {LOG[0].position}")
        idle.data("READY 1")
        idle.push([LOG[1]])
        idle.peer.cut()
        broker.expect(f"IDLE orders/0 {LOG[1].position}").complete("NO [DIVERGED] the record is another one")

    with refused("a subscription to another log", "DIVERGED") as refusals:
        kit.client(script).subscribe(LOG[0].position).take(2)
    require_equal(refusals[0].records, _received([LOG[1]]), "the records before the error")


def check_subscribe_hands_out_nothing_wrong(kit: Kit) -> None:
    def script(line: bytes, broker: ScriptedBroker) -> None:
        idle = broker.expect("IDLE orders/0 0")
        idle.data("READY 0")
        idle.push([LOG[0], line])

    for subject, line, codes in (
        ("a wrong hash", _forged(LOG[1]), ["INTEGRITY"]),
        ("a gap", LOG[2].as_line(), ["PROTOCOL", "INTEGRITY", "CANNOT"]),
        ("a repeat", LOG[0].as_line(), ["PROTOCOL", "INTEGRITY", "CANNOT"]),
    ):
        with refused(subject, *codes) as refusals:
            kit.client(partial(script, line)).subscribe().take(2)
        require(refusals[0].records in ([], _received(LOG[:1])), f"the SDK handed out {subject}")


def check_subscribe_gives_back_the_credit_of_what_is_taken(kit: Kit) -> None:
    # The lines are padded, so they cost far more than the whole credit while the driver has little to report.
    log = stored(numbered(CREDIT_MAX // 256 + 8))
    padding = b" 1 {262144}\r\n" + b"x" * 262_144
    sent: list[Record] = []

    def script(broker: ScriptedBroker) -> None:
        idle = broker.expect("IDLE orders/0 0")
        idle.data("READY 0")

        def push_next() -> None:
            sent.append(log[len(sent)])
            idle.push([sent[-1].as_line() + padding])

        push_next()
        while idle.peer.credit > 0 and len(sent) < len(log):
            push_next()
        require(len(sent) < len(log), "the SDK gives credit for records that nobody has taken")
        other = broker.expect("IDLE orders/1 0")
        other.data("READY 0")
        other.push(LOG[:1])
        while len(sent) < len(log):
            push_next()

    client = kit.client(script)
    reader = client.subscribe()
    records = reader.take(1)
    beside = client.subscribe(partition=1).take(1)
    require_equal(beside, [LOG[0].as_received(partition=1)], "the records beside a reader that is not read")
    require_equal(records + reader.take(len(log) - 1), _received(log), "the records")


def check_subscribe_outlives_the_timeout(kit: Kit) -> None:
    def attempt(timeout: int) -> None:
        idles: list[Command] = []

        def script(broker: ScriptedBroker) -> None:
            for idle in broker.commands("IDLE"):
                idle.data("READY 0")
                idles.append(idle)

        broker = kit.broker(script)
        reader = kit.driver.connect(broker.address, timeout=timeout).subscribe()
        require_equal(reader.take(1, wait=timeout * 5 // 4), [], "the records of an empty partition")
        # On a busy machine the SDK may give up a connection at any time, so each IDLE gets the record.
        for _ in rounds("the record after the silence"):
            while idles:
                idles.pop(0).push(LOG[:1])
            if records := reader.take(1, wait=50):
                require_equal(records, _received(LOG[:1]), "the records after the silence")
                break

    with_short_timeout(attempt)


def _serve_fetches(log: list[Record], broker: ScriptedBroker) -> None:
    for command in broker.commands("FETCH"):
        records = fetched(command, log, most=3)
        command.data(*(record.as_line() for record in records))
        command.complete(f"OK [NEXT {records[-1].offset + 1 if records else len(log)} END {len(log)}]")


def _received(records: Sequence[Record]) -> list[Json]:
    return [record.as_received() for record in records]


def _forged(record: Record) -> bytes:
    forged = record._replace(value=b"forged")
    return forged.as_line().replace(forged.hash.encode(), record.hash.encode())
