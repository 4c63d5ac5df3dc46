"""AlterReplicaLogDirs (key 34), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class AlterReplicaLogDirsRequest:
    __slots__ = ()

    dirs: tuple[RequestAlterReplicaLogDir, ...]


class RequestAlterReplicaLogDir:
    __slots__ = ()

    path: str
    topics: tuple[RequestAlterReplicaLogDirTopic, ...]


class RequestAlterReplicaLogDirTopic:
    __slots__ = ()

    name: str
    partitions: tuple[int, ...]


@dataclass(slots=True)
class AlterReplicaLogDirsResponse:
    throttle_time: timedelta
    results: tuple[AlterReplicaLogDirTopicResult, ...]


@dataclass(slots=True)
class AlterReplicaLogDirTopicResult:
    topic_name: str
    partitions: tuple[AlterReplicaLogDirPartitionResult, ...]


@dataclass(slots=True)
class AlterReplicaLogDirPartitionResult:
    partition_index: int
    error_code: ErrorCode
