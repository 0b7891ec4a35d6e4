"""The shop's web service, which takes orders and shows the report. A FastAPI application takes the same `lifespan`."""

import json
import re
import sqlite3
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from uuid import uuid4

from cluster import BOOTSTRAP, SECURITY
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route

from rafka.client import ClientError
from rafka.client.aio import Producer

REPORT = Path("run/report.db")
AMOUNT = re.compile(r"[0-9]{1,10}(\.[0-9]{1,2})?")
EXAMPLE = {"customer": "ada", "amount": 19.99}


@asynccontextmanager
async def lifespan(app: Starlette) -> AsyncIterator[None]:
    """Share one producer among all requests. Its timeouts limit how long a request waits during an outage."""
    async with Producer(
        BOOTSTRAP, security=SECURITY, request_timeout_ms=5_000, delivery_timeout_ms=10_000
    ) as app.state.producer:
        yield


def new_order(body: bytes) -> dict[str, str]:
    """Return the order in a request's body. The amount stays text, which never rounds. Raises ValueError."""
    match json.loads(body, parse_float=str):
        case {"customer": str(customer), "amount": amount} if AMOUNT.fullmatch(str(amount)):
            if 0 < len(customer) <= 200 and customer.isprintable():
                return {"id": uuid4().hex, "customer": customer, "amount": str(amount)}
    raise ValueError("an order has a customer, and an amount with up to two decimals")


async def place_order(request: Request) -> JSONResponse:
    """Answer once the broker has stored the order."""
    try:
        order = new_order(await request.body())
    except ValueError as error:
        return JSONResponse({"error": str(error), "example": EXAMPLE}, 400)
    try:
        await request.app.state.producer.send("orders", json.dumps(order), key=order["id"])
    except ClientError as error:
        return JSONResponse({"error": f"the order may not be stored: {error}", "id": order["id"]}, 503)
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
app = Starlette(routes=routes, lifespan=lifespan)
