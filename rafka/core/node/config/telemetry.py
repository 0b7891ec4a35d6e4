"""Passes telemetry requests to a `ClientMetricsManager`, which follows the subscriptions in the metadata."""

from rafka.core.client_identity import ClientIdentity
from rafka.core.config.resolve import broker_number
from rafka.core.effects import Reply
from rafka.core.events import Requested
from rafka.core.node.context import NodeContext
from rafka.core.telemetry.manager import ClientMetricsManager
from rafka.core.types import Now


class TelemetryHandler:
    """Serves GetTelemetrySubscriptions and PushTelemetry."""

    def __init__(self, node: NodeContext) -> None:
        payload_bytes_max, series_max = (
            broker_number(name, node.image.layers())
            for name in ("telemetry.max.bytes", "metrics.client.series.max")
        )
        self.manager = ClientMetricsManager(
            node.image, node.entropy, node.codecs, payload_bytes_max, series_max
        )
        self._out = node.out

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Answer a request."""
        response = self.manager.answer(event.body, client, now)
        self._out.effects.append(Reply(event.conn, event.correlation, response))
