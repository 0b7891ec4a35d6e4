"""The message for a web command whose packages are not installed."""

from collections.abc import Iterator
from contextlib import contextmanager

from rafka.core.errors import RafkaError


@contextmanager
def web_extra() -> Iterator[None]:
    """Turn a failed import within the block into the advice to install the extra."""
    try:
        yield
    except ModuleNotFoundError as error:
        raise RafkaError(
            f"this command needs the package {error.name}: install it with pip install 'rafka[web]'"
        ) from error
