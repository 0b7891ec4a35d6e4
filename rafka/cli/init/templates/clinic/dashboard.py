"""A page with totals, with who has read the clinic's topics, and with what was set aside. It shows no patient."""

import time
from datetime import UTC, datetime

from consent import allows
from page import StoreReader, notices_table, serve, table


def draw(store: StoreReader) -> str:
    """Return the page's content."""
    patients, now_ms = store("patients").values(), time.time_ns() // 1_000_000
    totals = [
        ("patients", len(patients)),
        ("with consent to research", sum(allows(one["consent"], now_ms) for one in patients)),
        ("messages for care", sum(one["clinic.fhir"] for one in patients)),
        ("messages for research", sum(one["clinic.research"] for one in patients)),
    ]
    readers = [
        (*name.split(" ", 2), f"{datetime.fromtimestamp(time_ms / 1000, UTC):%Y-%m-%d %H:%M:%S}")
        for name, time_ms in sorted(store("readers").items())
    ]
    return (
        table("Totals", ("of", "number"), totals)
        + table("Readers", ("topic", "access", "user", "last recorded, UTC"), readers)
        + notices_table(store)
    )


if __name__ == "__main__":
    serve("Clinic", draw)
