"""A page with the positions, and with what waits or was set aside."""

from page import StoreReader, notices_table, serve, table


def draw(store: StoreReader) -> str:
    """Return the page's content."""
    positions = [
        (*name.split("|", 2), one["trades"], one["quantity"], one["cash"])
        for name, one in sorted(store("positions").items())
    ]
    waiting = [(name, one["kind"], one["refers_to"]) for name, one in sorted(store("waiting").items())]
    return (
        table("Positions", ("account", "instrument", "currency", "trades", "quantity", "cash"), positions)
        + table("Waiting for their trade", ("sender and ExecID", "kind", "refers to"), waiting)
        + notices_table(store)
    )


if __name__ == "__main__":
    serve("Trades", draw)
