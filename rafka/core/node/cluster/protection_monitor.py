"""Warns while the nodes of a cluster differ in a security setting."""

from typing import Final

from rafka.core.metadata.configs.protections import ProtectionGap, protection_gaps
from rafka.core.node.context import NodeContext
from rafka.core.types import Now, Uuid

DIFFER: Final = "nodes differ in a security setting"


class ProtectionMonitor:
    """Compares the security settings of all registered nodes, and logs when they begin or cease to differ."""

    def __init__(self, node: NodeContext) -> None:
        self.out, self.image, self.settings = node.out, node.image, node.settings
        self.gaps: dict[str, ProtectionGap] = {}
        """The current differences, by the name of the setting."""
        self._compared: list[Uuid] = []
        """The incarnations of the last comparison. A node's settings change only with its incarnation."""

    def on_metadata(self, _topics: list[str], _now: Now) -> None:
        """Compare again if a node has registered or left."""
        image = self.image
        incarnations = [broker.incarnation_id for broker in image.brokers.values()]
        incarnations += [controller.incarnation_id for controller in image.controllers.values()]
        if incarnations == self._compared:
            return
        self._compared = incarnations
        before = self.gaps
        self.gaps = {gap.setting: gap for gap in protection_gaps(image, self.settings)}
        for name, gap in self.gaps.items():
            if gap != before.get(name):
                self.out.note("warning", DIFFER, setting=name, values=gap.values, reason=gap.remedy)
        for name in before:
            if name not in self.gaps:
                self.out.note("info", "nodes agree on a security setting", setting=name)
