from contextlib import ExitStack

import pytest

from tests.kubernetes.control_plane import ControlPlane
from tests.kubernetes.real_site import RealSite, prepare


@pytest.fixture(scope="session")
def control_plane():
    with ExitStack() as stack:
        plane = ControlPlane(stack)
        plane.start_controllers()
        yield plane


@pytest.fixture
def namespace(control_plane):
    return control_plane.new_namespace()


@pytest.fixture(scope="session")
def with_definitions(control_plane):
    prepare(control_plane)


@pytest.fixture
def site(with_definitions, control_plane, namespace, tmp_path):
    with RealSite(control_plane, namespace, tmp_path) as found:
        yield found
        assert "Traceback" not in found.operator_log()
        assert "forbidden" not in found.operator_log()
