"""What the tests of all SDKs share: the conformance kit, and the first example of a README."""

import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

import rafka.testing
from sdk.conformance.proxy import SETTINGS

ROOT = Path(__file__).parents[2]
CACHE = ROOT / ".peers" / "sdk"
# The first to need a build waits for its tools to come over the network.
MARKS = [pytest.mark.sdk, pytest.mark.timeout(900)]
DOCUMENTED = "127.0.0.1:7993"
FENCE = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def kit(driver, *only):
    """Run the kit as its README says."""
    options = [f"--only={word}" for word in only]
    command = [sys.executable, "-m", "sdk.conformance", *options, "--", *map(str, driver)]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=600, check=False)


def conform(driver):
    """Require that a driver's command line passes every check."""
    done = kit(driver)
    assert done.returncode == 0, done.stdout + done.stderr


@contextmanager
def broker_with_receipts():
    """A broker with the topic `proven`, as the SDKs' own tests need it."""
    settings = {name: value for name, value in SETTINGS.items() if name.startswith("group.")}
    with rafka.testing.broker(settings=settings, native=True) as broker:
        broker.create_topic("proven", receipts="on")
        yield broker


def first_example(readme, language, address):
    """A README's first block in a language, with a broker's address, and the `output` block after it."""
    blocks = FENCE.findall(readme.read_text("utf-8"))
    index = [kind for kind, _ in blocks].index(language)
    (_, code), (kind, output) = blocks[index : index + 2]
    assert (kind, DOCUMENTED in code) == ("output", True)
    return code.replace(DOCUMENTED, address), output


def output_of(command, directory):
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
