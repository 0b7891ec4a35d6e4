"""Stands in for a cluster's DNS and for a pod's own address, in each Python that has this folder on its path.

A pod's name resolves to an address in 127.0.0.0/8, and a Service's to that of its first pod. No other name is looked up.
With `.example` at its end, a pod's name is that of its load balancer.
"""

import os
import re
import socket
from zlib import crc32

NAME = re.compile(r"(?:[-\w]+-(\d+)\.)?([-\w]+\.[-\w]+\.svc)(?:\.example)?")
real_getaddrinfo = socket.getaddrinfo


def address_of(name):
    number, service = NAME.fullmatch(name).groups("0")
    network = crc32(service.encode())
    return f"127.{1 + network % 250}.{network >> 8 & 255}.{1 + int(number)}"


def getaddrinfo(host, *arguments, **options):
    name = host.decode() if isinstance(host, bytes) else host or "0.0.0.0"
    if name == "0.0.0.0":
        name = os.environ.get("POD_ADDRESS", "127.0.0.1")
    elif NAME.fullmatch(name):
        name = address_of(name)
    if name != "localhost" and not name.startswith("127."):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return real_getaddrinfo(name, *arguments, **options)


if __name__ == "sitecustomize":
    socket.getaddrinfo, socket.has_dualstack_ipv6 = getaddrinfo, lambda: False
