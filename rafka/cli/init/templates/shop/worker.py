"""Charges each order. An exception retries the order later, and a ValueError makes it a dead letter at once."""

import asyncio
import json
from decimal import Decimal
from functools import partial

from cluster import BOOTSTRAP, SECURITY

from rafka.client import ShareRecord, Worker
from rafka.client.aio import Producer

CARD_LIMIT = 1000


async def charge(order_id: str, amount: Decimal) -> None:
    """Call your payment provider here. An order can come twice, so pass its id as the idempotency key."""
    if amount > CARD_LIMIT:
        raise ValueError(f"the card is declined for {amount}")
    print(f"charged {amount} for order {order_id}")


async def handle(producer: Producer, record: ShareRecord) -> None:
    """Charge an order, and record its payment."""
    order = json.loads(record.value or b"")
    await charge(order["id"], Decimal(order["amount"]))
    await producer.send("payments", record.value, key=order["id"])


async def main() -> None:
    """Work until SIGTERM or Ctrl-C. All jobs share the producer, as they would share a connection pool."""
    async with Producer(BOOTSTRAP, security=SECURITY) as producer:
        await Worker(
            BOOTSTRAP,
            "orders",
            handler=partial(handle, producer),
            group_id="billing",
            concurrency=20,
            reject_on=ValueError,
            security=SECURITY,
        ).run_async()


if __name__ == "__main__":
    asyncio.run(main())
