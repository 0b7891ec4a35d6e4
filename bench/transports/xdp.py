"""An AF_XDP socket in copy mode on one interface, with `send` and `recv_into`. Linux on x86-64, as root.

It carries bare Ethernet frames: no retransmission, ordering or flow control. Source: Linux's `if_xdp.h` and `bpf.h`.
"""

import ctypes
import mmap
import os
import select
import socket
import struct

AF_XDP, SOL_XDP, XDP_COPY = 44, 283, 2
MMAP_OFFSETS, RX_RING, TX_RING, UMEM_REG, FILL_RING, COMPLETION_RING = range(1, 7)
SYS_BPF, MAP_CREATE, MAP_UPDATE, PROG_LOAD, LINK_CREATE = 321, 0, 2, 5, 28
XSKMAP, PROG_XDP, ATTACH_XDP, SKB_MODE, REDIRECT_MAP = 17, 6, 37, 2, 51
ENTRIES, FRAME_BYTES, PAYLOAD_BYTES = 64, 2048, 1500
ETHERNET = b"\xff" * 6 + b"\x02" * 6 + b"\x88\xb5"
LIBC = ctypes.CDLL(None, use_errno=True)


def checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def bpf(command: int, layout: str, *fields) -> int:
    """Make the system call; a field of bytes is passed as a pointer."""
    kept = [ctypes.create_string_buffer(one) if isinstance(one, bytes) else one for one in fields]
    attributes = struct.pack(
        layout, *(one if isinstance(one, int) else ctypes.addressof(one) for one in kept)
    )
    return checked(LIBC.syscall(SYS_BPF, command, attributes, len(attributes)))


def redirect(interface: int, fd: int) -> None:
    """Attach the program `return bpf_redirect_map(&sockets, 0, 0)`, until the process ends."""
    sockets = bpf(MAP_CREATE, "4I", XSKMAP, 4, 4, 1)
    bpf(MAP_UPDATE, "I3Q", sockets, bytes(4), struct.pack("i", fd), 0)
    code = [
        (0x18, 0x11, sockets),
        (0, 0, 0),
        (0xB7, 2, 0),
        (0xB7, 3, 0),
        (0x85, 0, REDIRECT_MAP),
        (0x95, 0, 0),
    ]
    program = bpf(
        PROG_LOAD,
        "2I2Q",
        PROG_XDP,
        len(code),
        b"".join(struct.pack("BBi", *one) for one in code),
        b"Apache-2.0",
    )
    bpf(LINK_CREATE, "4I", program, interface, ATTACH_XDP, SKB_MODE)


class XdpRing:
    def __init__(self, fd: int, page: int, offsets: tuple[int, ...], layout: str) -> None:
        self.entry = struct.Struct(layout)
        self.producer, self.consumer, self.start = offsets[0] // 4, offsets[1] // 4, offsets[2]
        self.memory = mmap.mmap(fd, self.start + ENTRIES * self.entry.size, offset=page)
        self.words = memoryview(self.memory).cast("I")

    def push(self, *fields: int) -> None:
        at = self.words[self.producer]
        self.entry.pack_into(self.memory, self.start + at % ENTRIES * self.entry.size, *fields)
        self.words[self.producer] = at + 1

    def pop(self) -> tuple[int, ...] | None:
        at = self.words[self.consumer]
        if at == self.words[self.producer]:
            return None
        fields = self.entry.unpack_from(self.memory, self.start + at % ENTRIES * self.entry.size)
        self.words[self.consumer] = at + 1
        return fields


class XdpSocket:
    """The first ENTRIES frames of its memory receive, and the others send. One message is in flight at a time."""

    def __init__(self, name: str) -> None:
        self.sock = socket.socket(AF_XDP, socket.SOCK_RAW)
        fd, interface = self.sock.fileno(), socket.if_nametoindex(name)
        self.frames = mmap.mmap(-1, 2 * ENTRIES * FRAME_BYTES)
        address = ctypes.addressof(ctypes.c_char.from_buffer(self.frames))
        self.sock.setsockopt(
            SOL_XDP, UMEM_REG, struct.pack("2Q4I", address, len(self.frames), FRAME_BYTES, 0, 0, 0)
        )
        for ring in (RX_RING, TX_RING, FILL_RING, COMPLETION_RING):
            self.sock.setsockopt(SOL_XDP, ring, ENTRIES)
        offsets = struct.iter_unpack("4Q", self.sock.getsockopt(SOL_XDP, MMAP_OFFSETS, 128))
        self.rx, self.tx, self.fill, self.completed = (
            XdpRing(fd, index << 31, next(offsets), layout)
            for index, layout in enumerate(("QI4x", "QI4x", "Q", "Q"))
        )
        for index in range(ENTRIES):
            self.fill.push(index * FRAME_BYTES)
        checked(LIBC.bind(fd, struct.pack("2H3I", AF_XDP, XDP_COPY, interface, 0, 0), 16))
        redirect(interface, fd)
        self.poller = select.poll()
        self.poller.register(fd, select.POLLIN)

    def fileno(self) -> int:
        return self.sock.fileno()

    def send(self, data: bytes) -> None:
        done = self.completed
        done.words[done.consumer] = done.words[done.producer]
        for index, start in enumerate(range(0, len(data), PAYLOAD_BYTES), ENTRIES):
            frame, at = ETHERNET + data[start : start + PAYLOAD_BYTES], index * FRAME_BYTES
            self.frames[at : at + len(frame)] = frame
            self.tx.push(at, len(frame))
        self.sock.send(b"", socket.MSG_DONTWAIT)

    def recv_into(self, buffer: memoryview) -> int:
        while (found := self.rx.pop()) is None:
            self.poller.poll()
        at, length = found
        payload = self.frames[at + len(ETHERNET) : at + length]
        self.fill.push(at)
        buffer[: len(payload)] = payload
        return len(payload)
