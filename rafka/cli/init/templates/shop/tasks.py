"""The shop's background jobs. The web service enqueues them, and `rafka up` runs a worker for them."""

import json
from decimal import Decimal
from functools import cache

from cluster import BOOTSTRAP, SECURITY

from rafka.client import Producer
from rafka.jobs import Jobs

CARD_LIMIT = 1000

jobs = Jobs("shop")


@jobs.task(timeout="30s", reject_on=ValueError)
def charge(order_id: str, customer: str, amount: Decimal) -> None:
    """Call your payment provider here. A job can run twice, so pass the order's id as the idempotency key.

    An exception retries the job later, and a ValueError makes it a dead letter at once.
    """
    if amount > CARD_LIMIT:
        raise ValueError(f"the card is declined for {amount}")
    print(f"charged {amount} for order {order_id}")
    # Queries would compare a JSON string as text. A JSON number keeps all of an amount's up to 12 digits.
    producer().send("payments", json.dumps({"customer": customer, "amount": float(amount)}), key=order_id)


@cache
def producer() -> Producer:
    """Return the producer that the jobs of this process share, as they would share a connection pool."""
    return Producer(BOOTSTRAP, security=SECURITY)
