"""The two verdicts on a bank: that of `rafka check` on the history, and that of its own books."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from tests.cli.command import in_process

LEDGER, STATEMENTS = "ledger", "statements"

Books = Mapping[str, Sequence[tuple[int, str]]]
"""The account and the value of each committed record, by topic."""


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
