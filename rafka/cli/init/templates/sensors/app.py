"""An alert for each change of a device's condition: too hot, normal again, or silent."""

from collections.abc import Iterator
from typing import Any

from rafka.connect import ConnectRecord, fields_of
from rafka.streams import ProcessorContext, every, stream

HOT_CELSIUS, COOLED_CELSIUS = 80, 75
"""The gap keeps a device near the limit from alerting again and again."""
SILENT_MS = 5 * 60_000


def reading_of(message: ConnectRecord) -> ConnectRecord:
    """Make a reading of an MQTT message, whose key is its topic. An exception makes it a dead letter."""
    device = message.key.removeprefix("sensors/")
    return ConnectRecord({"device": device, "celsius": float(fields_of(message)["celsius"])}, device)


def watch(device: str, reading: Any, context: ProcessorContext) -> Iterator[tuple[str, Any]]:
    """Yield an alert if this reading changes the device's condition."""
    before = context.state.get(device, {"condition": "normal"})["condition"]
    limit = COOLED_CELSIUS if before == "hot" else HOT_CELSIUS
    condition = "hot" if reading["celsius"] >= limit else "normal"
    context.state[device] = {"condition": condition, "seen": context.time}
    if condition != before:
        yield device, {"condition": condition, "celsius": reading["celsius"]}


def find_silent(context: ProcessorContext) -> Iterator[tuple[str, Any]]:
    """Yield an alert for each device that has just been silent for too long."""
    for device, last in context.state.items():
        if last["condition"] != "silent" and context.time - last["seen"] > SILENT_MS:
            context.state[device] = last | {"condition": "silent"}
            yield device, {"condition": "silent"}


topology = (
    stream("readings", dead_letters="readings.dlq")
    .process(watch, every("10s", find_silent, clock="wall"), name="devices")
    .to("alerts")
)
