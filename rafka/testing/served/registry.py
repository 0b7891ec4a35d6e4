"""The schema registry of a test, in a child process.

In the test's own process its event loop would stand still with a frozen clock, and its workers would import the test's
main module.
"""

import json
import os
import signal
import socket
import sys
import threading
from collections.abc import Mapping
from subprocess import PIPE

from rafka.core.errors import RafkaError
from rafka.hosting.extras import missing_extra
from rafka.hosting.ports import HOST
from rafka.hosting.python_process import start_python
from rafka.testing.faults import HELPER_CLIENT_ID


class RegistryProcess:
    """A schema registry in a child process, which serves at `url` once the constructor returns.

    `security` holds the properties with which the registry connects to the broker. Raises RafkaError.
    """

    def __init__(self, bootstrap: str, security: Mapping[str, object]) -> None:
        command = ["-c", f"import {__name__} as own; own.{serve_registry.__name__}()"]
        self._process = process = start_python(command, bufsize=0, stdin=PIPE, stdout=PIPE)
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            process.stdin.write(json.dumps([bootstrap, dict(security)]).encode() + b"\n")
            self.url = process.stdout.readline().decode().strip()
        except BaseException:
            self.close()
            raise
        if not self.url.startswith("http://"):
            self.close()
            raise RafkaError(f"the schema registry did not start: {self.url or 'its process has ended'}")

    def close(self) -> None:
        """End the process. Its workers end when their pipes close."""
        with self._process:
            self._process.kill()


def serve_registry() -> None:
    """Run the child process: read its arguments from stdin, print the URL or an error, and serve until stdin ends."""
    from rafka.client.security.settings import ClientSecurity

    parent_pipe = os.fdopen(os.dup(0), "rb")  # at exit, Python waits for the lock of sys.stdin
    bootstrap, security = json.loads(parent_pipe.readline())
    try:
        from rafka.web.clients import ClusterAccess
        from rafka.web.registry.app import registry_app
        from rafka.web.serving import WebSite, serve
    except ImportError as error:
        sys.stdout.write(f"{missing_extra(error, 'web')}\n")
        return

    def end_with_parent() -> None:
        parent_pipe.read()
        os.kill(os.getpid(), signal.SIGTERM)

    threading.Thread(target=end_with_parent, daemon=True).start()
    app = registry_app(ClusterAccess(bootstrap, ClientSecurity(security)), client_id=HELPER_CLIENT_ID)
    site = WebSite(app, socket.create_server((HOST, 0)))
    serve([site], lambda: os.write(1, f"{site.url}\n".encode()))
