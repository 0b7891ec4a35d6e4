from contextlib import ExitStack

import pytest

from tests.kubernetes.control_plane import ControlPlane


@pytest.fixture(scope="session")
def control_plane():
    with ExitStack() as stack:
        plane = ControlPlane(stack)
        plane.start_controllers()
        yield plane


@pytest.fixture
def namespace(control_plane):
    return control_plane.new_namespace()
