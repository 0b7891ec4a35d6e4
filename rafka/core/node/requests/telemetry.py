"""Passes telemetry requests to a `ClientMetricsManager`, which is imported and built for the first of them."""

from typing import TYPE_CHECKING

from rafka.core.client_identity import ClientIdentity
from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.resolve import broker_origins
from rafka.core.effects import Reply
from rafka.core.events import Requested
from rafka.core.machine import Entropy, Outbox
from rafka.core.metadata.image import Image
from rafka.core.record.compression import Codecs
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.telemetry.manager import ClientMetricsManager


class TelemetryHandler:
    """Serves GetTelemetrySubscriptions and PushTelemetry."""

    def __init__(self, out: Outbox, image: Image, entropy: Entropy, codecs: Codecs) -> None:
        self.manager: ClientMetricsManager | None = None
        self._out = out
        self._image = image
        self._entropy = entropy
        self._codecs = codecs

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Answer a request."""
        if self.manager is None:
            from rafka.core.telemetry.manager import ClientMetricsManager

            payload_bytes_max, series_max = (
                int(broker_origins(BROKER_SETTINGS[name], self._image.layers())[0].value)
                for name in ("telemetry.max.bytes", "metrics.client.series.max")
            )
            self.manager = ClientMetricsManager(
                self._image, self._entropy, self._codecs, payload_bytes_max, series_max
            )
        self._out.effects.append(
            Reply(event.conn, event.correlation, self.manager.answer(event.body, client, now))
        )
