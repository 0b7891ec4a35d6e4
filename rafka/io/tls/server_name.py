"""The host that a client names in its handshake (SNI, RFC 6066). `ssl` tells it only to a callback."""

import re
import ssl
import sys
from functools import cache
from typing import Final

_HOST: Final = re.compile(r"[a-z0-9_.-]{1,253}")
_ATTRIBUTE: Final = "requested_name"


def keep_server_names(context: ssl.SSLContext) -> None:
    """Make `server_name_of` work for the sessions of a server's context."""
    context.sni_callback = lambda session, name, _: setattr(session, _ATTRIBUTE, name)
    _silence_undecodable_names()


def server_name_of(session: ssl.SSLObject) -> str:
    """Return the name in lower case; "" if the client sent none, or one that is no host name."""
    name = (getattr(session, _ATTRIBUTE, None) or "").lower()
    return name if _HOST.fullmatch(name) else ""


@cache
def _silence_undecodable_names() -> None:
    """Suppress the traceback that `ssl` prints for a non-ASCII server name, with which anyone could fill the log."""
    previous = sys.unraisablehook

    def report(failure: "sys.UnraisableHookArgs") -> None:
        trace = failure.exc_traceback
        is_handshake = trace is not None and trace.tb_frame.f_code is ssl.SSLObject.do_handshake.__code__
        if not (is_handshake and failure.exc_type is UnicodeDecodeError):
            previous(failure)

    sys.unraisablehook = report
