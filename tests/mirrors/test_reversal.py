"""A reversal uses a failover's cut only while that is where the two histories part."""

import pytest

from rafka.client.errors import ClientError
from rafka.client.mirrors.failover import fail_over, promote
from rafka.client.mirrors.rewind import reverse
from rafka.client.mirrors.status import alter_mirror
from rafka.core.metadata.mirrors.model import MirrorAction
from tests.mirrors.pair import CODECS, sites
from tests.mirrors.test_following import mirrored

pytestmark = pytest.mark.simulator


def follow_back(former, successor):
    settings = {"bootstrap.servers": ",".join(successor.servers), "refresh.interval.ms": "200"}
    return former.drive(reverse("m", settings, (), CODECS), successor)


def test_the_first_reversal_is_refused_once_the_writes_have_moved_back():
    east, west = mirrored()
    west.drive(fail_over("m"))
    follow_back(east, west)
    east.drive(promote("m"), west)
    east.write("t", b"live")
    with pytest.raises(ClientError, match="t has taken over here since"):
        follow_back(east, west)
    east.write("t", b"still live")
    follow_back(west, east)
    west.has("t", east.range("t")[1])
    assert west.values("t") == [b"one", b"two", b"live", b"still live"]


def test_a_second_mirror_that_failed_over_is_not_merged_with_the_first():
    east, west, north = sites(1, 1, 1)
    east.admin("create_topic", "t")
    for mirror, value in ((west, b"one"), (north, b"two")):
        east.write("t", value)
        mirror.follow(east)
        mirror.has("t", east.range("t")[1])
        mirror.drive(fail_over("m"))
        mirror.write("t", mirror.name.encode())
    follow_back(east, west)
    east.drive(promote("m"), west)
    east.script(alter_mirror, "m", MirrorAction.DELETE)
    with pytest.raises(ClientError, match="t has taken over here since"):
        follow_back(east, north)
    assert east.values("t") == [b"one", b"west"]
