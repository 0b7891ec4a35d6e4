"""Every message of Kafka 4.4 in every version, against the classes that Kafka's own clients and broker use.

Random messages of ours are read by Kafka's class and written again: the bytes must be the same. This covers what no
Python library has, and the records of the internal topics. And keys go to the partitions that Java sends them to.
"""

import json
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import Any

import pytest

from rafka.client.partitioner import murmur2
from rafka.core.api import APIS
from rafka.core.message import encode
from tests.core.message import fill
from tests.jvm.support import FLAGS, LOGGING, MARKS, driver, run

pytestmark = MARKS

SEED = 44
EXAMPLES = 20
"""Of each version of each message. A thousand (SEED 1000 to 1019, 50 each) were the same bytes, too, in seven minutes:
too long for every run of the tests."""
KEYS = 1_000_000


def seen_by_java(lines: Iterable[str], file: Path) -> Any:
    """Let Kafka's classes read lines; what they found."""
    with file.open("w") as out:
        out.writelines(line + "\n" for line in lines)
    done = run(["java", *FLAGS, LOGGING, "-cp", driver(), "Messages", str(file)])
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.mark.long
def test_javas_classes_say_the_same_bytes(java: None, tmp_path: Path) -> None:
    random = Random(SEED)
    own = {api.name + side for api in APIS.values() if api.is_own for side in ("Request", "Response")}
    forms = [(cls, version) for cls in fill.classes() if cls.__name__ not in own for version in cls.VERSIONS]
    lines = (
        f"message {cls.__name__} {version} {encode(fill.message(cls, version, random), version).hex()}"
        for cls, version in forms
        for _ in range(EXAMPLES)
    )
    seen = seen_by_java(lines, tmp_path / "messages")
    assert seen["wrong"][:20] == []
    assert (seen["unknown"], seen["checked"]) == ([], len(forms) * EXAMPLES)


@pytest.mark.long
def test_keys_have_the_hashes_that_java_gives_them(java: None, tmp_path: Path) -> None:
    random = Random(45)
    keys = [random.randbytes(random.randrange(40)) for _ in range(KEYS)]
    seen = seen_by_java((f"key {key.hex()}" for key in keys), tmp_path / "keys")
    assert len(seen["hashes"]) == KEYS
    assert all(found % 2**32 == murmur2(key) for found, key in zip(seen["hashes"], keys, strict=True))
