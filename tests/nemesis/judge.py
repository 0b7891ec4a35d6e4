"""The checks of what clients have seen: the bank's history and books, and the records of the soak's applications."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from tests.cli.command import in_process

LEDGER, STATEMENTS = "ledger", "statements"

Books = Mapping[str, Sequence[tuple[int, str]]]
"""The account and the value of each committed record, by topic."""
Place = tuple[int, int]
"""A partition and an offset."""
Stored = Mapping[Place, bytes | None]
"""The values of a topic's records."""


def judge(history: Path, audits: Sequence[Books]) -> list[str]:
    """Return all that is wrong."""
    checked = in_process("check", history)
    found = [f"rafka check: {checked.stdout}{checked.stderr}"] if checked.returncode else []
    return found + [line for books in audits for line in imbalances(books)]


def imbalances(books: Books) -> Iterator[str]:
    """Yield the transfers that make or destroy money, and the accounts whose statement is not their ledger."""
    sums: Counter[str] = Counter()
    for _, value in books[LEDGER]:
        transfer, _, amount = value.partition(":")
        sums[transfer] += int(amount)
    yield from (
        f"transfer {transfer} changes the total by {total}" for transfer, total in sums.items() if total
    )
    for (account, value), count in Counter(books[LEDGER]).items():
        if count > 1:
            yield f"account {account} has {value} {count} times"
    for account in sorted({account for entries in books.values() for account, _ in entries}):
        ledger, statement = (
            [value.partition("@")[0] for of, value in books[topic] if of == account]
            for topic in (LEDGER, STATEMENTS)
        )
        if ledger != statement:
            odd = (Counter(ledger) - Counter(statement)) + (Counter(statement) - Counter(ledger))
            yield f"the statement of account {account} differs from its ledger in {list(odd)[:5] or 'order'}"


def storage_errors(topic: str, acknowledged: Stored, stored: Stored) -> Iterator[str]:
    """Yield an error unless each acknowledged record is at its offset, and no value is stored twice."""
    if not acknowledged:
        yield f"{topic}: no record was acknowledged"
    if lost := [place for place, value in acknowledged.items() if stored.get(place) != value]:
        yield f"{topic}: {len(lost)} records are lost or changed, the first at {min(lost)}"
    if duplicates := repeated(stored.values()):
        yield f"{topic}: {len(duplicates)} records are duplicated, such as {duplicates[0][:40]}"


def compaction_errors(
    acknowledged: Mapping[Place, tuple[bytes, bytes | None]], stored: Stored
) -> Iterator[str]:
    """Yield an error unless compaction has removed records, and has left each key with its last value."""

    def table_of(places: Iterable[Place]) -> set[tuple[bytes, bytes]]:
        last_values = dict(acknowledged[place] for place in sorted(places))
        return {(key, value) for key, value in last_values.items() if value is not None}

    written = {(place, value) for place, (_, value) in acknowledged.items()}
    if unwritten := stored.items() - written:
        yield f"compaction: {len(unwritten)} records were never written, the first at {min(unwritten)[0]}"
    elif differences := table_of(acknowledged) ^ table_of(stored):
        yield f"compaction: key {min(differences)[0]} does not have its last value"
    elif len(stored) == len(acknowledged):
        yield "compaction: no record was removed"


def delivery_errors(jobs: Iterable[bytes], accepted: set[bytes], confirmed: Iterable[bytes]) -> Iterator[str]:
    """Yield an error unless a share group has accepted every job, and no acceptance was confirmed twice."""
    if missing := set(jobs) - accepted:
        yield f"share group: {len(missing)} jobs were never accepted, such as {min(missing)}"
    if duplicates := repeated(confirmed):
        yield f"share group: {len(duplicates)} jobs were confirmed twice, such as {duplicates[0]}"


def repeated(values: Iterable[bytes]) -> list[bytes]:
    return [value for value, count in Counter(values).items() if count > 1]
