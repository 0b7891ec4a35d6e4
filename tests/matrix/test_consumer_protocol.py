"""franz-go with the consumer protocol."""

import subprocess

from tests.clients.support import admin_of, create, only, producer_of, send
from tests.matrix.conftest import Broker
from tests.matrix.support import MARKS, go_program, needs

pytestmark = MARKS


@needs("go")
def test_a_franz_go_member_takes_over_at_the_committed_offset(broker: Broker, name: str) -> None:
    send(producer_of(broker.direct), create(broker.direct, name), [b"a", b"b", b"c"])
    command = [go_program(), "franz-go-consumer-protocol", broker.address, name]
    assert subprocess.check_output(command, timeout=120) == b"a\nb\n"
    admin = admin_of(broker.direct)
    group = only(admin.describe_consumer_groups([name]))
    assert (group.type.name, group.state.name) == ("CONSUMER", "EMPTY")
