"""Books each credit transfer once, as a debit and a credit in one transaction."""

from collections.abc import Iterator
from typing import Any

from notices import notices
from pain import BadPayment, CreditTransfer, transfers_in

from rafka import streams

Posting = dict[str, Any]


def book(debtor: Any, fields: Any, context: streams.ProcessorContext) -> Iterator[tuple[str, Posting]]:
    """Yield the two postings of a new transfer, or the transfer itself if it is a repeat."""
    transfer, identity, terms = CreditTransfer(*fields), "\0".join(map(str, fields[:4])), fields[4:]
    if (booked := context.state.get(identity)) is not None:
        if booked != terms:
            names = f"{transfer.message_id}, {transfer.end_to_end_id}"
            raise BadPayment(f"{names} of {debtor} is already booked with another creditor or amount")
        yield debtor, transfer._asdict()
        return
    context.state[identity] = terms
    common = {"currency": transfer.currency, "transfer": fields[:4]}
    yield debtor, {"account": debtor, "minor_units": -transfer.minor_units, **common}
    yield transfer.creditor, {"account": transfer.creditor, "minor_units": transfer.minor_units, **common}


def add(totals: dict[str, int], minor_units: int) -> dict[str, int]:
    """Add a posting to the totals of its account."""
    totals["debits" if minor_units < 0 else "credits"] += abs(minor_units)
    totals["postings"] += 1
    return totals


repeats, postings = (
    streams.stream("payments.files", "bytes", dead_letters="payments.dlq", catch=BadPayment)
    .flat_map(lambda content: map(list, transfers_in(content)))  # lists change partitions faster than classes
    .key_by(lambda fields: fields[0])
    .process(book, name="booked")
    .branch(lambda result: "account" not in result)
)
ledger = postings.to("payments.ledger") + repeats.to("payments.repeats")
accounts = postings.map_items(
    lambda account, one: (f"{one['currency']} {account}", one["minor_units"])
).aggregate(lambda: {"debits": 0, "credits": 0, "postings": 0}, add, name="accounts")
topology = streams.topology(ledger, accounts, notices("payments.dlq", "payments.repeats"))
