import pytest

from tools import build_speedups


@pytest.fixture(scope="session", autouse=True)
def compiler():
    try:
        build_speedups.find_headers()
        return build_speedups.find_compiler()
    except build_speedups.BuildError as error:
        pytest.skip(f"the C module cannot be built here: {error}")
