"""Warns while the nodes of a cluster differ in a security setting."""

from typing import Final

from rafka.core.config.settings import Settings
from rafka.core.machine import Outbox
from rafka.core.metadata.configs.protections import ProtectionGap, protection_gaps
from rafka.core.metadata.image import Image
from rafka.core.shape import field, mutable
from rafka.core.types import Uuid

DIFFER: Final = "nodes differ in a security setting"


@mutable(repr=False)
class ProtectionMonitor:
    """The comparison at one node. gaps: the present ones, by setting."""

    out: Outbox
    image: Image
    settings: Settings
    gaps: dict[str, ProtectionGap] = field(factory=dict)
    _compared: list[Uuid] = field(factory=list)
    """The incarnations of the last comparison. A node's settings change only with its incarnation."""

    def publish(self) -> None:
        """Compare again if a node has registered or left."""
        image = self.image
        incarnations = [one.incarnation_id for one in image.brokers.values()]
        incarnations += [one.incarnation_id for one in image.controllers.values()]
        if incarnations == self._compared:
            return
        self._compared, before = incarnations, self.gaps
        self.gaps = {gap.setting: gap for gap in protection_gaps(image, self.settings)}
        for name, gap in self.gaps.items():
            if gap != before.get(name):
                self.out.note("warning", DIFFER, setting=name, values=gap.values, reason=gap.remedy)
        for name in before:
            if name not in self.gaps:
                self.out.note("info", "nodes agree on a security setting", setting=name)
