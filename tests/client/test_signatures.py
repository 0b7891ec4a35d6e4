"""The blocking and the asynchronous clients offer the same methods."""

import inspect

import pytest

from rafka.client import asynchronous, blocking


def methods_of(kind):
    """The arguments and the summary of each public method."""
    return {
        name: (str(inspect.signature(method).replace(return_annotation=None)), method.__doc__.splitlines()[0])
        for name, method in inspect.getmembers(kind, inspect.isfunction)
        if not name.startswith("_")
    }


@pytest.mark.parametrize("name", ["Admin", "Consumer", "Producer", "ShareConsumer"])
def test_both_forms_of_a_client_have_the_same_methods(name):
    expected = methods_of(getattr(blocking, name))
    del expected["close"]  # `async with` closes
    expected.pop("perform", None)  # the command line's way to run its scripts
    assert methods_of(getattr(asynchronous, name)) == expected
