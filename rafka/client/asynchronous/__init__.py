"""The clients as asynchronous context managers, the same over asyncio and over trio.

All waiting happens in a driver, which `rafka.client.aio` and `rafka.client.on_trio` supply.
"""

from rafka.client.asynchronous.admin import Admin
from rafka.client.asynchronous.base import CLOSE_S, RECORDS_PER_CHECKPOINT, AsyncClient, AsyncDriver
from rafka.client.asynchronous.consumer import Consumer, ShareConsumer
from rafka.client.asynchronous.producer import Producer
from rafka.client.asynchronous.view import View

__all__ = [
    "CLOSE_S",
    "RECORDS_PER_CHECKPOINT",
    "Admin",
    "AsyncClient",
    "AsyncDriver",
    "Consumer",
    "Producer",
    "ShareConsumer",
    "View",
]
