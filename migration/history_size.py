"""Estimates the size of the records that only the source's bucket has.

Kafka's protocol tells the offsets of these records, but not their size. So a few of them are read.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from statistics import fmean
from typing import Final

from ..proto.identifiers import TopicPartition
from ..proto.records.batch import batches
from .source import Source

_SAMPLES_PER_TOPIC: Final = 12

type _Stretch = tuple[TopicPartition, range]


def history_sizes(source: Source, partitions: Sequence[TopicPartition]) -> Counter[TopicPartition]:
    """Returns the estimated bytes for the partitions of one tiered topic."""
    stretches = list(source.patiently(lambda: source.history_offsets(partitions)).items())
    samples = [source.patiently(partial(_bytes_per_offset, source, *place)) for place in _sample_places(stretches)]
    bytes_per_offset = fmean(samples) if samples else 0
    sizes: Counter[TopicPartition] = Counter()
    for partition, offsets in stretches:
        sizes[partition] += round(len(offsets) * bytes_per_offset)
    return sizes


def _sample_places(stretches: Sequence[_Stretch]) -> Iterator[tuple[TopicPartition, int]]:
    """Yields offsets at equal distances. The first is not at the start, which retention may be about to delete."""
    step = max(1, sum(len(offsets) for _, offsets in stretches) // _SAMPLES_PER_TOPIC)
    skipped = step // 2
    for partition, offsets in stretches:
        for offset in offsets[skipped::step]:
            yield partition, offset
        skipped = (skipped - len(offsets)) % step


def _bytes_per_offset(source: Source, partition: TopicPartition, offset: int) -> float:
    fetched = source.read(partition, offset, committed=False)
    fetched.require_records(partition, offset)
    headers = [header for _, header in batches(fetched.records) if header.record_count]
    offset_count = sum(header.next_offset - header.base_offset for header in headers)
    return sum(header.size_bytes for header in headers) / max(1, offset_count)
