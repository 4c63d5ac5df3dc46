"""Repairs the damaged files of a backup with the records that the cluster still has."""

from collections.abc import AsyncIterator, Callable
from dataclasses import replace

from ...client.structs import ConsumerRecord
from ...proto.identifiers import TopicPartition
from .archive import Archive
from .cut import Logs
from .manifest import ArchivedTopic, Damage
from .scan import IntactBatch

type Read = Callable[[TopicPartition, int, int], AsyncIterator[ConsumerRecord]]
"""Yields all committed records from the first offset to the second.

:raises KafkaError: it cannot get all
"""


async def repair(
    archive: Archive,
    known: ArchivedTopic,
    logs: Logs,
    read: Read,
    save: Callable[[ArchivedTopic], None],
) -> tuple[list[Damage], list[Damage]]:
    """Replaces each damaged file of the partitions in `logs`. Returns what is repaired, and what is lost.

    `save` writes the topic to the manifest. A loss is saved before its file is replaced: afterwards nothing else would
    show it. Such a file is kept under another name, in case someone can recover more from it.

    :raises KafkaError: the cluster does not send the records; the file stays as it is
    """
    repaired: list[Damage] = []
    lost: list[Damage] = []
    for partition, log in logs.items():
        number = partition.partition
        files = archive.partition_of(known, number)
        for path, data, parts in files.scan():
            if all(isinstance(part, IntactBatch) for part in parts):
                continue
            lost_here = []
            has_gaps = False
            with files.replacing(path) as writer:
                for part in parts:
                    if isinstance(part, IntactBatch):
                        writer.add_batch(data[part.position : part.position + part.header.size_bytes])
                        continue
                    first = part.first_offset
                    end = max(first, log.end) if part.end_offset is None else part.end_offset
                    begin = min(max(first, log.start), end)
                    until = max(begin, min(end, log.end))
                    count = 0
                    if begin < until:
                        async for record in read(partition, begin, until):
                            writer.add(record)
                            count += 1
                        repaired.append(Damage(number, path.name, begin, until))
                    has_gaps = has_gaps or count < until - begin
                    lost_here += [Damage(number, path.name, a, b) for a, b in ((first, begin), (until, end)) if a < b]
                if known.is_compacted and has_gaps:  # the damaged part may have had a tombstone
                    known = known.with_stale([number])
                known = replace(
                    known.with_file_end(number, path.name, writer.end_offset_written),
                    lost=[*known.lost, *(damage for damage in lost_here if damage not in known.lost)],
                )
                save(known)
                if lost_here:
                    files.keep_damaged(path, data)
            lost += lost_here
    return repaired, lost
