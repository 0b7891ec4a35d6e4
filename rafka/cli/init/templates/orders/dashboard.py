"""A page that shows the orders and the revenue of each product."""

from html import escape

from page import StoreReader, serve


def draw(store: StoreReader) -> str:
    """Return the application's rows as HTML."""
    products = [(name, totals) for name, totals in store("products").items() if totals["orders"]]
    best = sorted(products, key=lambda product: -product[1]["cents"])
    rows = "".join(
        f"<tr><td>{escape(name)}<td>{totals['orders']}<td>{totals['cents'] / 100:,.2f}"
        f"<td><meter max={best[0][1]['cents']} value={totals['cents']}></meter>\n"
        for name, totals in best
    )
    return f"<table><tr><th>product<th>orders<th>revenue<td>\n{rows}</table>"


if __name__ == "__main__":
    serve("Orders", draw)
