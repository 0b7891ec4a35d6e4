"""AlterReplicaLogDirs on a broker with one data directory: a replica is either there already, or cannot be moved.

Source: Kafka's `ReplicaManager.alterReplicaLogDirs`; KIP-113.
"""

from rafka.core.api.alter_replica_log_dirs_request import AlterReplicaLogDirsRequest
from rafka.core.api.alter_replica_log_dirs_response import (
    AlterReplicaLogDirPartitionResult,
    AlterReplicaLogDirsResponse,
    AlterReplicaLogDirTopicResult,
)
from rafka.core.errors import ErrorCode
from rafka.core.metadata.image import Image
from rafka.core.node.partitions import Partitions


def alter_replica_log_dirs(
    request: object, partitions: Partitions, image: Image
) -> AlterReplicaLogDirsResponse:
    """Answer an AlterReplicaLogDirs. Of several directories for one partition, the last counts."""
    assert isinstance(request, AlterReplicaLogDirsRequest)
    paths: dict[str, dict[int, str]] = {}
    for directory in request.dirs:
        for topic in directory.topics:
            paths.setdefault(topic.name, {}).update(dict.fromkeys(topic.partitions, directory.path))
    response = AlterReplicaLogDirsResponse()
    for name, by_index in paths.items():
        results = [
            AlterReplicaLogDirPartitionResult(
                partition_index=index, error_code=_code(name, index, path, partitions, image)
            )
            for index, path in by_index.items()
        ]
        response.results.append(AlterReplicaLogDirTopicResult(topic_name=name, partitions=results))
    return response


def _code(name: str, index: int, path: str, partitions: Partitions, image: Image) -> ErrorCode:
    if path != image.data_dir:
        return ErrorCode.LOG_DIR_NOT_FOUND
    if image.is_cordoned(image.node_id):
        return ErrorCode.INVALID_REPLICA_ASSIGNMENT
    partition = partitions.find(name, index)
    if partition is not None:
        return ErrorCode.KAFKA_STORAGE_ERROR if partition.log.is_offline else ErrorCode.NONE
    topic = image.topic(name)
    exists = topic is not None and 0 <= index < len(topic.partitions)
    return ErrorCode.REPLICA_NOT_AVAILABLE if exists else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
