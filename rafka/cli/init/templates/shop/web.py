"""The shop's web service, which takes orders and shows the report."""

import asyncio
import json
import re
import sqlite3
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from uuid import uuid4

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route
from tasks import charge

from rafka.client import ClientError

REPORT = Path("run/report.db")
AMOUNT = re.compile(r"[0-9]{1,10}(\.[0-9]{1,2})?")
EXAMPLE = {"customer": "ada", "amount": 19.99}
OUTAGE_S = 10
"""How long a request waits for the cluster."""


def new_order(body: bytes) -> dict[str, str]:
    """Return the order in a request's body. The amount stays text, which never rounds. Raises ValueError."""
    match json.loads(body, parse_float=str):
        case {"customer": str(customer), "amount": amount} if AMOUNT.fullmatch(str(amount)):
            if 0 < len(customer) <= 200 and customer.isprintable():
                return {"id": uuid4().hex, "customer": customer, "amount": str(amount)}
    raise ValueError("an order has a customer, and an amount with up to two decimals")


async def place_order(request: Request) -> JSONResponse:
    """Answer once the broker has stored the job that charges the order."""
    try:
        order = new_order(await request.body())
    except ValueError as error:
        return JSONResponse({"error": str(error), "example": EXAMPLE}, 400)
    try:
        async with asyncio.timeout(OUTAGE_S):
            await charge.enqueue_async(order["id"], order["customer"], Decimal(order["amount"]))
    except (ClientError, TimeoutError) as error:
        return JSONResponse({"error": f"the order may not be stored: {error!r}", "id": order["id"]}, 503)
    return JSONResponse(order, 202)


def report(_request: Request) -> JSONResponse:
    """Return each customer's revenue. The pipeline creates the table with its first row."""
    if not REPORT.exists():
        return JSONResponse([])
    with closing(sqlite3.connect(REPORT)) as database:
        database.row_factory = sqlite3.Row
        if not database.execute("PRAGMA table_info(revenue)").fetchall():
            return JSONResponse([])
        return JSONResponse(
            [dict(row) for row in database.execute("SELECT * FROM revenue ORDER BY customer")]
        )


routes = [Route("/orders", place_order, methods=["POST"]), Route("/report", report), Route("/", report)]
app = Starlette(routes=routes)
