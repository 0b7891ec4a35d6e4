"""Detects other protocols by their first four bytes, where Kafka has the frame size.

Read as a size, these bytes mean hundreds of megabytes, so they are examined only when a size exceeds the limit.
Sources: RFC 8446, section 5.1 (a TLS record begins with its type and the version 3.x); RFC 9110, section 9 (methods).
"""

METHODS = ("GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH", "PRI")
"""HTTP methods. PRI begins an HTTP/2 connection."""
TLS = {
    b"\x15\x03": "an alert of TLS came: the other end wants TLS, which this end is not set up for",
    b"\x16\x03": "a handshake of TLS came, where Kafka's protocol is spoken in plain (security.protocol=PLAINTEXT)",
}


def foreign(size: int) -> str:
    """Describe the protocol that was received instead of a frame size; "" if it is unknown."""
    first = size.to_bytes(4)
    if first[:2] in TLS:
        return TLS[first[:2]]
    if first == b"HTTP":
        return "an answer of HTTP came, not of Kafka's protocol: this is the port of something else"
    if first == b"* OK":
        return (
            "a greeting of the native protocol came: use the port that this broker has for Kafka's protocol"
        )
    for method in METHODS:
        if f"{method} ".encode().startswith(first):
            return f"a request of HTTP came ({method}), where Kafka's protocol is spoken"
    return ""
