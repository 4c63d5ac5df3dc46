"""Copies a partition again after compaction has removed a tombstone that the backup lacks.

The files would otherwise keep the deleted key. They are replaced one by one, after the backup has added the newest
records, so an interruption loses no key.
"""

from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import replace
from pathlib import Path

from ...client.structs import ConsumerRecord
from .archive import Archive, ArchivedPartition
from .cut import Logs
from .manifest import ArchivedTopic
from .repair import Read


async def copy_afresh(
    archive: Archive, known: ArchivedTopic, logs: Logs, read: Read, save: Callable[[ArchivedTopic], None]
) -> None:
    """Replaces the records of the partitions in `logs` with those that the cluster has. Their files must be intact.

    The records before the start of a log stay, because only the backup has them. So do the tombstones, which may be
    for those records. `save` writes the topic to the manifest.

    :raises KafkaError: the cluster does not send the records; the partitions stay stale
    """
    numbers = {partition.partition for partition in logs}
    # A file that ends earlier than the manifest says counts as damaged, so forget the ends until the topic is complete.
    other_ends = {number: ends for number, ends in known.file_ends.items() if int(number) not in numbers}
    known = replace(known, file_ends=other_ends, sizes_bytes=(), fresh_copies=known.fresh_copies + 1)
    save(known)
    for partition, log in logs.items():
        files = archive.partition_of(known, partition.partition)
        for path, offsets in files.file_offsets().items():
            if wanted := range(max(offsets.start, log.start), min(offsets.stop, log.end)):
                saved = files.records_in(path, partition)
                kept = (record for record in saved if record.offset not in wanted or record.value is None)
                await merge(files, path, kept, read(partition, wanted.start, wanted.stop))
    save(replace(known, stale_partitions=sorted(set(known.stale_partitions) - numbers)))


async def merge(
    files: ArchivedPartition, path: Path, saved: Iterator[ConsumerRecord], fetched: AsyncIterator[ConsumerRecord]
) -> int:
    """Replaces a file with these records, which are both in order. Returns how many were not among `saved`."""
    count = 0
    following = next(saved, None)
    with files.replacing(path) as writer:
        async for record in fetched:
            while following is not None and following.offset < record.offset:
                writer.add(following)
                following = next(saved, None)
            if following is None or record.offset < following.offset:
                writer.add(record)
                count += 1
        while following is not None:
            writer.add(following)
            following = next(saved, None)
    return count
