"""The records that a sink has read and not yet decoded."""

from collections import Counter
from collections.abc import Mapping
from typing import Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ..changes.facts import offset_for_each
from ..decoding import CELLS_MAX, Decoder
from ..raw import RAW

COMMIT_BYTES: Final = 32 << 20
"""The limit for the records that are decoded at once, and for the rows that are held for one commit. Decoding and
committing need about ten times as much memory."""


class Part(NamedTuple):
    """The first records of each partition."""

    raw: pa.RecordBatch
    reached: dict[int, int]
    """The offsets after them."""


class Pending:
    """Collects batches until they are as many as can be decoded at once."""

    def __init__(self) -> None:
        self._batches: list[pa.RecordBatch] = []
        self._row_width = 1
        self.bytes_by_partition: Counter[int] = Counter()

    def __len__(self) -> int:
        return sum(map(len, self._batches))

    @property
    def is_full(self) -> bool:
        return self.bytes_by_partition.total() >= COMMIT_BYTES or len(self) * self._row_width >= CELLS_MAX

    def add(self, batch: pa.RecordBatch) -> None:
        self._batches.append(batch)
        for count in pc.value_counts(batch["_partition"]).to_pylist():
            self.bytes_by_partition[count["values"]] += batch.nbytes * count["counts"] // len(batch)

    def clear(self) -> None:
        self._batches = []
        self.bytes_by_partition.clear()

    def records(self) -> pa.RecordBatch:
        """Returns all records as one batch."""
        self._batches = [pa.concat_batches([pa.RecordBatch.from_pylist([], RAW), *self._batches])]
        return self._batches[0]

    def within_limit(self, part: Part, decoder: Decoder, begun: Mapping[int, int]) -> Part:
        """Returns as many records as can be decoded at once, taken evenly from the partitions."""
        raw, reached = part
        self._row_width = decoder.width
        if decoder.count_within_limit(raw) == len(raw):
            return part
        mixed = raw.take(pc.sort_indices(pc.subtract(raw["_offset"], offset_for_each(raw["_partition"], begun))))
        rest = mixed[decoder.count_within_limit(mixed) :]
        return trim_to(raw, reached, rest["_partition"], rest["_offset"])


def trim_to(raw: pa.RecordBatch, reached: dict[int, int], partitions: pa.Array, offsets: pa.Array) -> Part:
    """Returns the records of each partition before the first of the given ones."""
    if not len(offsets):
        return Part(raw, reached)
    firsts = pa.table({"partition": partitions, "offset": offsets}).group_by("partition").aggregate([("offset", "min")])
    ends = reached | {first["partition"]: first["offset_min"] for first in firsts.to_pylist()}
    return Part(raw.filter(pc.less(raw["_offset"], offset_for_each(raw["_partition"], ends))), ends)
