"""The public names of `rafka.client`."""

import subprocess
import sys

import pytest

from rafka import client


def test_the_package_exports_its_listed_names():
    assert [name for name in [*client.__all__, "missing"] if not hasattr(client, name)] == ["missing"]


def test_short_commands_do_not_import_the_state_machines():
    modules = "records.consume topic.status group.commands broker.commands health"
    imports = ", ".join(f"rafka.cli.{name}" for name in modules.split())
    program = f"import sys, {imports}; print('rafka.client.network.network_client' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "False\n"


@pytest.mark.parametrize("name", ["Producer", "Consumer", "ShareConsumer"])
def test_a_client_does_not_import_the_brokers_metadata_or_settings(name):
    program = f"import sys; from rafka.client import {name}; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert {"rafka.core.metadata.image", "rafka.core.config.broker"}.isdisjoint(modules)
