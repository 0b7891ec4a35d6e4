"""The cluster's address and login, which `rafka up` puts into the environment."""

import os

from rafka.client import ClientSecurity

BOOTSTRAP = os.environ.get("RAFKA_BOOTSTRAP", "127.0.0.1:9092")
SECURITY = ClientSecurity(
    {
        name.removeprefix("RAFKA_"): text
        for name, text in os.environ.items()
        if name.startswith(("RAFKA_SECURITY_", "RAFKA_SASL_", "RAFKA_SSL_"))
    }
)
