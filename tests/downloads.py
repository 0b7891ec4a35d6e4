"""Fetch what `make test-peers` and `make test-sdks` need: `python -m tests.downloads`.

A test fetches what it lacks by itself, and leaves a core idle meanwhile. `.ci/run` runs this beside `make test-slow`.
A failure here is only printed: the test that needs the download tries again, and then fails or is skipped.
"""

import shutil
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from tests.connect.services import install
from tests.jvm.support import jars
from tests.kubernetes.control_plane import PACKAGES as KUBERNETES
from tests.matrix.support import HERE, js_program, make
from tests.sdk.javascript import package
from tests.sdk.support import ROOT
from tests.security.kdc import PACKAGES as KERBEROS
from tests.web.console.keycloak import distribution as keycloak

SERVICES = [
    ("postgresql", "postgresql"),
    ("mysql", "mysql-server"),
    ("mosquitto", "mosquitto"),
    ("redis", "redis-server"),
    ("rabbitmq", "rabbitmq-server"),
    ("seaweedfs", "seaweedfs"),
    ("actionlint", "actionlint", "shellcheck"),
    KUBERNETES,
    KERBEROS,
]
JUDGES = ("industries/quickfix", "industries/hapi")
STEPS = {
    "mvn": [
        partial(jars, kind)
        for kind in ("server", "tools", "applications", "junit", "schemas/schemas", *JUDGES)
    ]
    + [keycloak],
    "cargo": [partial(make, ["cargo", "fetch", "--locked"], ROOT / "sdk/rust")],
    "go": [partial(make, ["go", "list", "-mod=readonly", "-deps", "."], HERE / "go")],
    "npm": [js_program, partial(js_program, "registry/js"), package],
    "micromamba": [partial(install, *service) for service in SERVICES],
}
"""By the program that they need. Each program does one thing at a time, because it has one cache."""


def fetch_with(program):
    for step in STEPS[program]:
        try:
            step()
        except (Exception, pytest.skip.Exception) as error:
            print(f"{program} failed: {error}")


if __name__ == "__main__":
    with ThreadPoolExecutor(len(STEPS)) as pool:
        list(pool.map(fetch_with, filter(shutil.which, STEPS)))
