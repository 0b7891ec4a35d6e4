"""The orders and the revenue of each product. An order that is changed or deleted is taken back first."""

from dataclasses import dataclass
from decimal import Decimal

from rafka import streams


@dataclass
class ShopOrder:
    product: str
    total: Decimal
    status: str


def add(totals: dict[str, int], order: ShopOrder, sign: int = 1) -> dict[str, int]:
    """Count an order. Money is summed in cents, which never round."""
    return {"orders": totals["orders"] + sign, "cents": totals["cents"] + sign * int(order.total * 100)}


topology = streams.topology(
    streams.table("shop.orders", ShopOrder, dead_letters="shop.orders.dlq")
    .filter(lambda order: order.status != "cancelled")
    .group_by(lambda order: order.product)
    .aggregate(
        lambda: {"orders": 0, "cents": 0}, add, lambda totals, order: add(totals, order, -1), name="products"
    )
)
