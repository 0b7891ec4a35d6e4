"""The public names of `rafka.client`."""

import subprocess
import sys

from rafka import client


def test_the_package_exports_its_listed_names():
    assert [name for name in [*client.__all__, "missing"] if not hasattr(client, name)] == ["missing"]


def test_short_commands_do_not_import_the_state_machines():
    modules = "records.consume topic.status group.commands broker.commands health"
    imports = ", ".join(f"rafka.cli.{name}" for name in modules.split())
    program = f"import sys, {imports}; print('rafka.client.network.network_client' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "False\n"
