"""The receive buffer that connections share."""

from rafka.io.drivers.sockets import SLAB_SIZE, Slab

PART = SLAB_SIZE // 2


class Sender:
    def __init__(self, byte):
        self.byte = byte

    def recv_into(self, buffer):
        buffer[:PART] = bytes([self.byte]) * PART
        return PART


def test_memory_is_reused_only_after_its_last_view():
    slab, kept, memories = Slab(), {}, []
    for number in range(40):
        data = slab.receive(Sender(number))
        if not any(data.obj is one for one in memories):
            memories.append(data.obj)
        if number in (5, 20):
            kept[number] = data[1:][:3]
    assert {number: bytes(view) for number, view in kept.items()} == {5: b"\5\5\5", 20: b"\x14\x14\x14"}
    assert len(memories) == 2 + len(kept)
