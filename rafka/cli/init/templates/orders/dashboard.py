"""A page that shows the application's store, and reloads itself every second."""

import argparse
import json
import re
from contextlib import suppress
from html import escape
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_address
from urllib.request import ProxyHandler, build_opener

PAGE = """<!doctype html><html lang="en"><meta charset="utf-8"><meta http-equiv="refresh" content="1">
<title>Orders</title>
<style>:root {{ color-scheme: light dark; font: 1.1rem system-ui }} body {{ max-width: 40rem; margin: 2rem auto }}
table, meter {{ width: 100% }} td, th {{ padding: .4rem; text-align: right }} tr > :first-child {{ text-align: left }}
</style><h1>Orders</h1>{}</html>"""


def products_table(url: str) -> str:
    """Ask the application for its rows, and return them as HTML."""
    try:
        with build_opener(ProxyHandler({})).open(f"{url}/stores/products?limit=10000", timeout=10) as answer:
            products = {row["key"]: row["value"] for row in json.load(answer) if row["value"]["orders"]}
    except OSError as error:
        return f"<p>Waiting for the application at {escape(url)}: {escape(str(error))}</p>"
    best = sorted(products.items(), key=lambda product: -product[1]["cents"])
    rows = "".join(
        f"<tr><td>{escape(name)}<td>{totals['orders']}<td>{totals['cents'] / 100:,.2f}"
        f"<td><meter max={best[0][1]['cents']} value={totals['cents']}></meter>\n"
        for name, totals in best
    )
    return f"<table><tr><th>product<th>orders<th>revenue<td>\n{rows}</table>"


def is_served(host: str, names: list[str]) -> bool:
    """Another site could point its name at this machine, but it cannot own an address, or a name without a dot."""
    name = re.sub(r":\d+$", "", host).strip("[]").lower()
    with suppress(ValueError):
        return bool(ip_address(name))
    return "." not in name or name in map(str.lower, names)


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if not is_served(self.headers.get("Host", ""), [host, *options.allow_host]):
            self.send_error(403, explain="To serve this name, start the dashboard with --allow-host NAME")
            return
        page = PAGE.format(products_table(options.application)).encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/html; charset=utf-8")
        self.end_headers()
        self.wfile.write(page)

    def log_message(self, *_: object) -> None:
        pass


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--listen", default="127.0.0.1:7071")
    parser.add_argument("--application", default="http://127.0.0.1:7070")
    parser.add_argument("--allow-host", action="append", default=[], help="a DNS name of this machine")
    options = parser.parse_args()
    host, _, port = options.listen.rpartition(":")
    with ThreadingHTTPServer((host, int(port)), _Handler) as server, suppress(KeyboardInterrupt):
        print(f"serving http://{options.listen}", flush=True)
        server.serve_forever()
