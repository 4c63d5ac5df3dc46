"""Reads the replicas from the disks of stopped brokers, as entries for the history."""

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from klamm.proto.errors import KafkaError
from klamm.proto.records.batch import batches, check_batch

from campaigns.history.compacted import CompactedLogError, committed_offsets, latest_records
from campaigns.history.history import CompactedLog, LogEntry, ReplicaLog


class DamagedReplicaError(Exception):
    """A batch on a stopped broker's disk fails its checks."""


def read_replica(folder: Path, broker: int, topic: str, partition: int, number: int) -> ReplicaLog:
    """Reads the batches of one replica from its segment files. `number` is the partition's number in the history.

    :raises DamagedReplicaError: a batch is damaged, or the offsets do not increase
    """
    entries: list[LogEntry] = []
    for segment in sorted((folder / f"{topic}-{partition}").glob("*.log")):
        log_entries(segment.read_bytes(), f"broker-{broker} {segment}", entries)
    return ReplicaLog(broker, topic, number, tuple(entries))


def log_entries(data: bytes, source: str, entries: list[LogEntry]) -> None:
    """Appends an entry for each batch. :raises DamagedReplicaError: as `read_replica`."""
    position = 0
    while position < len(data):
        try:
            header = check_batch(data, position)
        except KafkaError as error:
            raise DamagedReplicaError(f"{source} at byte {position}: {error}") from error
        if entries and header.base_offset <= entries[-1].last_offset:
            raise DamagedReplicaError(f"{source} at byte {position}: offset {header.base_offset} again")
        digest = hashlib.sha256(data[position : position + header.size_bytes]).hexdigest()[:16]
        entries.append(LogEntry(header.base_offset, header.last_offset, header.partition_leader_epoch, digest))
        position += header.size_bytes


def read_replicas(
    folders: Mapping[int, Path],
    partitions: Sequence[tuple[str, int]],
    replicas: Mapping[tuple[str, int], Sequence[int]],
) -> Iterator[ReplicaLog]:
    """Every replica of these partitions. `folders`: where each broker's partitions lie.

    :raises DamagedReplicaError: as `read_replica`.
    """
    for number, (topic, partition) in enumerate(partitions):
        for broker in replicas[topic, partition]:
            yield read_replica(folders[broker], broker, topic, partition, number)


def read_compacted(folder: Path) -> list[tuple[int, bytes]]:
    """Returns the base offset and the bytes of each segment of a compacted log.

    A broker can stop in the middle of swapping segments. This function completes the swap as a restart would: the new
    segment replaces all segments that begin within it.

    :raises DamagedReplicaError: the new segment is empty
    """
    segments = {int(path.name[: -len(".log")]): path.read_bytes() for path in folder.glob("*.log")}
    for path in folder.glob("*.log.swap"):
        new, data = int(path.name[: -len(".log.swap")]), path.read_bytes()
        headers = [header for _, header in batches(data)]
        if not headers:
            raise DamagedReplicaError(f"{path} holds no batch")
        for old in [base for base in segments if new <= base < headers[-1].next_offset]:
            del segments[old]
        segments[new] = data
    return sorted(segments.items())


def read_compacted_logs(
    folders: Mapping[int, Path],
    topic: str,
    replicas: Mapping[int, Sequence[int]],
    high_watermarks: Mapping[int, int],
    numbers: Mapping[tuple[str, int], int] | None,
) -> Iterator[CompactedLog]:
    """Reads every replica of a compacted topic. For __consumer_offsets, `numbers` has the history's number of each
    partition that a group may have committed; for other topics it is None.

    :raises DamagedReplicaError: a replica is not a valid compacted log
    """
    for partition, brokers in sorted(replicas.items()):
        for broker in brokers:
            folder = folders[broker] / f"{topic}-{partition}"
            try:
                end, records = latest_records(read_compacted(folder))
                committed = () if numbers is None else committed_offsets(records, numbers)
            except CompactedLogError as error:
                raise DamagedReplicaError(f"broker-{broker} {folder}: {error}") from error
            yield CompactedLog(broker, topic, partition, high_watermarks[partition], end, records, committed)
