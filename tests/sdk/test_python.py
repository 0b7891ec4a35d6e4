"""The Python SDK passes the kit. Its other tests are in tests/native."""

import sys

from tests.sdk.support import MARKS, ROOT, conform

pytestmark = MARKS


def test_it_conforms():
    conform([sys.executable, ROOT / "sdk" / "python" / "driver.py"])
