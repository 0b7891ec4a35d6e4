"""AlterReplicaLogDirs, with the codes of Apache Kafka 4.4 on one directory."""

import pytest

from rafka.core.api.alter_replica_log_dirs_request import (
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirTopic,
)
from rafka.core.errors import ErrorCode
from tests.core.node.world import World


@pytest.mark.parametrize(
    ("path", "codes"),
    [
        ("/data", [ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]),
        ("/other", [ErrorCode.LOG_DIR_NOT_FOUND] * 2),
    ],
)
def test_a_replica_can_only_be_moved_to_where_it_is(path, codes):
    world = World()
    world.create("t")
    moves = [AlterReplicaLogDir(path=path, topics=[AlterReplicaLogDirTopic(name="t", partitions=[0, 9])])]
    (topic,) = world.connect().ask(AlterReplicaLogDirsRequest(dirs=moves)).results
    assert [one.error_code for one in topic.partitions] == codes
