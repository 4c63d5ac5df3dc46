"""DescribeLogDirs (key 35), versions 0 to 5: the sizes of the logs on this broker (KIP-113).

    2    flexible
    3    an error for the whole response, which is never set
    4    the size of the disk, and its free space (KIP-827)
    5    whether the folder is cordoned, so that it gets no new logs (KIP-1066): it never is

A directory that has failed has an error, and no logs. A log that is being moved is also listed in its next directory,
as a future one. The response is written log by log, because tools often ask for all logs.
"""

from typing import Final

from ....cluster.security.acls import Operation, ResourceType
from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID
from ....proto.kafka_types import NO_TAGS, WireWriter
from ...log.disks.log_dirs import Directory
from ...log.disks.log_mover import FutureLog
from ...log.folder.manager import LogManager
from ...log.partition_log import PartitionLog
from ...log.upkeep.deleted_front import bytes_on_disk
from ..context import RequestContext
from ..messages import encoded
from ..typed.describe_log_dirs import (
    DescribeLogDirsPartition,
    DescribeLogDirsRequest,
)

FLEXIBLE: Final = 2

type _Entry = tuple[PartitionLog, FutureLog | None]


async def handle(request: DescribeLogDirsRequest, context: RequestContext) -> bytes:
    """Describes the log directories with the requested logs, or with all of them."""
    version = context.api_version
    result = WireWriter(version >= FLEXIBLE)
    result.int32(0)  # throttle time
    allowed = context.allows(Operation.DESCRIBE, ResourceType.CLUSTER)
    if version >= 3:
        result.int16(ErrorCode.NONE if allowed else ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    if not allowed:
        result.count(0)
        result.tags(NO_TAGS)
        return result.getvalue()
    wanted = None
    if request.topics is not None:
        wanted = {(topic.topic, partition) for topic in request.topics for partition in topic.partitions}
    directories = context.broker.log_dirs.directories
    # All at once, so that a log which is being moved is in exactly one of them.
    listed = [[] if directory.manager is None else _logs_in(context, directory.manager) for directory in directories]
    result.count(len(directories))
    for directory, logs in zip(directories, listed, strict=True):
        named = [entry for entry in logs if wanted is None or entry[0].topic_partition in wanted]
        await _write_directory(result, context, directory, named)
    result.tags(NO_TAGS)
    return result.getvalue()


def _logs_in(context: RequestContext, manager: LogManager) -> list[_Entry]:
    futures = [(future_log.log, future_log) for future_log in context.broker.log_dirs.mover.future_logs(manager)]
    return [*((log, None) for log in manager.logs.values()), *futures]


async def _write_directory(
    result: WireWriter, context: RequestContext, directory: Directory, logs: list[_Entry]
) -> None:
    topics: dict[str, list[bytes]] = {}
    time_slice = TimeSlice()
    for log, future in sorted(logs, key=lambda entry: entry[0].topic_partition):
        topics.setdefault(log.topic_partition.topic, []).append(
            encoded(_log(context, log, future), context.api_version)
        )
        await time_slice.pause()
    result.int16(ErrorCode.KAFKA_STORAGE_ERROR if directory.manager is None else ErrorCode.NONE)
    result.string(directory.path)
    result.count(len(topics))
    for topic, parts in topics.items():
        result.string(topic)
        result.count(len(parts))
        result.raw(b"".join(parts))
        result.tags(NO_TAGS)
    if context.api_version >= 4:
        for size_bytes in directory.space():
            result.int64(size_bytes)
    if context.api_version >= 5:
        result.int8(False)  # not cordoned
    result.tags(NO_TAGS)


def _log(context: RequestContext, log: PartitionLog, future: FutureLog | None) -> DescribeLogDirsPartition:
    partition = context.broker.replica_manager.partitions.get(*log.topic_partition)
    # The lag behind the high watermark that this replica knows, which is never above its own log end offset.
    lag = NONE_ID if partition is None else max(0, partition.high_watermark - log.log_end_offset)
    return DescribeLogDirsPartition(
        partition_index=log.topic_partition.partition,
        partition_size=bytes_on_disk(log) if future is None else future.size_bytes,
        offset_lag=lag if future is None else future.offset_lag,
        is_future_key=future is not None,
    )
