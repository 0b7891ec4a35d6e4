"""The share consumer of franz-go."""

import subprocess
from contextlib import closing

from tests.clients.support import create, producer_of, send
from tests.core.node.share.sharing import Worker
from tests.jvm.differential.harness import Wire
from tests.matrix.conftest import Broker
from tests.matrix.support import MARKS, go_program, needs

pytestmark = MARKS


@needs("go")
def test_franz_go_gets_released_records_again(broker: Broker, name: str) -> None:
    send(producer_of(broker.direct), create(broker.direct, name), [b"a", b"b", b"c"])
    command = [go_program(), "franz-go-share", broker.direct, name]
    with closing(Wire(broker.direct)) as wire:
        admin = Worker(wire, name, None, "admin")
        admin.configure(share_auto_offset_reset="earliest")
        printed = subprocess.check_output(command, text=True, timeout=120)
        assert sorted(printed.split()) == ["a:1", "a:2", "b:1", "b:2", "c:1", "c:2"]
        assert admin.offsets() == [(3, 0)]
