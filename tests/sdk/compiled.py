"""What the tests of the SDKs in Rust and Java share."""

import shutil
from contextlib import contextmanager

import rafka.testing
from sdk.conformance.proxy import SETTINGS
from tests.jvm.support import made
from tests.sdk.support import CACHE, FENCE


@contextmanager
def copy_of(source):
    """A copy of an SDK in the cache, where its build may write, and whether that has yet to run."""
    files = [path for path in sorted(source.rglob("*")) if path.is_file() and not is_built(source, path)]
    with made(source.name, *files, cache=CACHE) as (directory, empty):
        for path in files if empty else ():
            copy = directory / path.relative_to(source)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, copy)
        yield directory, empty


def is_built(source, path):
    return path.relative_to(source).parts[0] in ("target", "Cargo.lock")


def later_examples(readme, language):
    """A README's blocks in a language after the first: statements that may use `client` and `orders`."""
    return [code for kind, code in FENCE.findall(readme.read_text("utf-8")) if kind == language][1:]


@contextmanager
def broker_with_receipts():
    """A broker with the topic `proven`, as the SDKs' own tests need it."""
    settings = {name: value for name, value in SETTINGS.items() if name.startswith("group.")}
    with rafka.testing.broker(settings=settings, native=True) as broker:
        broker.create_topic("proven", receipts="on")
        yield broker
