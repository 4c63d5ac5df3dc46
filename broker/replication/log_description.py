"""Describes the log of a replica to the controllers, which compare it with the others (rule 37)."""

from __future__ import annotations

from typing import Final

from ...proto.command_pb2 import ReplicaLog
from ...proto.identifiers import Offset
from ..log.partition_log import PartitionLog

EPOCHS_MAX: Final = 32
"""Older entries of the epoch cache are left out. The comparison treats their records like deleted ones."""


def describe_log(into: ReplicaLog, log: PartitionLog, high_watermark: Offset) -> None:
    """Fills in a message, in place, because thousands may be sent at once."""
    for epoch, start_offset in log.epoch_cache.entries[-EPOCHS_MAX:]:
        into.epochs.append(epoch)
        into.epoch_start_offsets.append(start_offset)
    into.log_start_offset = log.log_start_offset
    into.log_end_offset = log.log_end_offset
    into.high_watermark = high_watermark
    into.gaps_end_offset = min(log.cleaned_by, log.log_end_offset)
