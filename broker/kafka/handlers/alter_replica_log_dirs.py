"""AlterReplicaLogDirs (key 34), versions 0 to 2 (2 is flexible): moves replicas between a broker's disks (KIP-113).

The response comes when the move has begun; DescribeLogDirs shows how far it is. The rules are in `log/disks/`.
"""

from ....cluster.security.acls import Operation, ResourceType
from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicPartition
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.alter_replica_log_dirs import (
    AlterReplicaLogDirPartitionResult,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
    AlterReplicaLogDirTopicResult,
)


async def handle(request: AlterReplicaLogDirsRequest, context: RequestContext) -> AlterReplicaLogDirsResponse:
    """Answers each partition separately. If one is named twice, the last directory counts."""
    allowed = context.allows(Operation.ALTER, ResourceType.CLUSTER)
    wanted: dict[str, dict[int, str]] = {}
    for directory in request.dirs:
        for topic in directory.topics:
            wanted.setdefault(topic.name, {}).update(dict.fromkeys(topic.partitions, directory.path))
    results = []
    time_slice = TimeSlice()
    for name, paths in wanted.items():
        partitions = []
        for number, path in paths.items():
            error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
            if allowed:
                context.permissions.log_change("move_to_disk_requested", topic=name, partition=number, log_dir=path)
                error = _move(TopicPartition(name, number), path, context)
                await time_slice.pause()
            partitions.append(AlterReplicaLogDirPartitionResult(partition_index=number, error_code=error))
        results.append(AlterReplicaLogDirTopicResult(topic_name=name, partitions=tuple(partitions)))
    return AlterReplicaLogDirsResponse(throttle_time=NO_THROTTLE, results=tuple(results))


def _move(name: TopicPartition, path: str, context: RequestContext) -> ErrorCode:
    """Begins the move. As in Kafka, the directory is remembered even for a partition that does not exist yet."""
    error = context.broker.log_dirs.move(name, path)
    topic = context.broker.image().topics.get(name.topic)
    exists = topic is not None and 0 <= name.partition < len(topic.partitions)
    if error is ErrorCode.REPLICA_NOT_AVAILABLE and not exists:
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    return error
