"""The client without an event loop: methods block, and may be called from any thread.

    with Producer("127.0.0.1:9092") as producer:
        producer.send("greetings", b"hello")
    with Consumer("127.0.0.1:9092", "greetings", auto_offset_reset="earliest") as consumer:
        for record in consumer:
            ...

Each client has one thread, in `drivers/thread.py`, which owns its connections. A lock guards its machine.
"""

from typing import TYPE_CHECKING

from rafka.client.exports import lazy_exports

if TYPE_CHECKING:
    from rafka.client.blocking.admin import Admin
    from rafka.client.blocking.base import CLOSE_S, BlockingClient
    from rafka.client.blocking.consumer import Consumer, ShareConsumer
    from rafka.client.blocking.producer import Producer
    from rafka.client.blocking.view import View
    from rafka.client.blocking.worker import Worker
else:
    __getattr__ = lazy_exports(
        __name__,
        {
            "admin": "Admin",
            "base": "CLOSE_S BlockingClient",
            "consumer": "Consumer ShareConsumer",
            "producer": "Producer",
            "view": "View",
            "worker": "Worker",
        },
    )

__all__ = ["CLOSE_S", "Admin", "BlockingClient", "Consumer", "Producer", "ShareConsumer", "View", "Worker"]
