"""Damages a log as a failing disk would: one bit of one batch changes, and nothing tells the broker."""

from __future__ import annotations

from pathlib import Path

from ...proto.records.batch import HEADER_SIZE, RecordBatchHeader, batches


def flip_bit(partition_folder: Path) -> RecordBatchHeader:
    """Flips a bit in the records of the middle batch of the first segment. Returns the header of that batch."""
    with min(partition_folder.glob("*.log")).open("r+b") as segment:
        data = segment.read()
        found = list(batches(data))
        start, header = found[len(found) // 2]
        position = start + (HEADER_SIZE + header.size_bytes) // 2
        segment.seek(position)
        segment.write(bytes([data[position] ^ 1]))
    return header
