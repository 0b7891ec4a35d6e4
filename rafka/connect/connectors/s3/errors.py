"""Turns the errors of a bucket into those that a worker acts on."""

from collections.abc import Iterator
from contextlib import contextmanager

from rafka.connect import FatalError, RetriableError, SettingError
from rafka.objects.bucket import store_errors
from rafka.objects.errors import BucketSettingError, ObjectStoreRefusal, ObjectStoreUnavailable


@contextmanager
def connector_errors() -> Iterator[None]:
    """Raise SettingError for a wrong setting, FatalError for a refusal, and RetriableError for other failures."""
    try:
        with store_errors():
            yield
    except BucketSettingError as error:
        raise SettingError(error.name, error.problem) from None
    except ObjectStoreRefusal as error:
        raise FatalError(str(error)) from error
    except ObjectStoreUnavailable as error:
        raise RetriableError(str(error)) from error
