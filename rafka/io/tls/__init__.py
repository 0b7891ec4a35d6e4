"""TLS between the sockets and the machine, which sees plain bytes. A node without TLS imports none of this."""
