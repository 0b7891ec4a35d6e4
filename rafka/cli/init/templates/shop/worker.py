"""Charges each order. An exception retries the order later, and a ValueError makes it a dead letter at once."""

import json
from decimal import Decimal

from cluster import BOOTSTRAP, SECURITY

from rafka.client import Producer, ShareRecord, Worker

CARD_LIMIT = 1000


def charge(order_id: str, amount: Decimal) -> None:
    """Call your payment provider here. An order can come twice, so pass its id as the idempotency key."""
    if amount > CARD_LIMIT:
        raise ValueError(f"the card is declined for {amount}")
    print(f"charged {amount} for order {order_id}")


def handle(record: ShareRecord) -> None:
    """Charge an order, and record its payment."""
    order = json.loads(record.value or b"")
    charge(order["id"], Decimal(order["amount"]))
    producer.send("payments", record.value, key=order["id"])


if __name__ == "__main__":
    with Producer(BOOTSTRAP, security=SECURITY) as producer:
        Worker(
            BOOTSTRAP,
            "orders",
            handler=handle,
            group_id="billing",
            concurrency=4,
            reject_on=(ValueError,),
            security=SECURITY,
        ).run()
