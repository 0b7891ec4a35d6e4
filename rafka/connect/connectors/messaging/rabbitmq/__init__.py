"""The source and the sink `rabbitmq`, for queues, streams and exchanges, over AMQP 0-9-1."""

from rafka.connect.connectors.messaging.rabbitmq.sink import RabbitSink, RabbitSinkSettings
from rafka.connect.connectors.messaging.rabbitmq.source import RabbitSource, RabbitSourceSettings

__all__ = ["RabbitSink", "RabbitSinkSettings", "RabbitSource", "RabbitSourceSettings"]
