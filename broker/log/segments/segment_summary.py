"""`<base offset>.summary`: what a segment and the small files beside it held at one time (rule 40).

It has the checksums that Kafka's formats lack, and tells a missing `.txnindex` from a segment without aborted
transactions. It is written now and then while the segment grows, and when it is rolled, compacted or closed. It is
removed before the segment is truncated. It is never synced: a start reads the batches of a segment whose summary is
missing or does not fit, so only time is lost.
"""

import struct
from typing import Final, NamedTuple

from ....node.process.file_system import FileSystem
from ....proto.identifiers import TopicId, topic_id_of
from ....proto.records.batch import HEADER_SIZE, parse_header
from ..errors import CorruptFileError
from ..formats.checked_file import read_checked, with_checksum
from ..formats.epoch_cache import EpochEntry
from ..formats.state_file import StateVersion

_VERSION: Final = 1
_FIELDS: Final = struct.Struct(f">h16siqqqqq{HEADER_SIZE}s{HEADER_SIZE}sqqIIIII")
_EPOCH: Final = struct.Struct(">iq")


class SegmentSummary(NamedTuple):
    """The content of the file. Checksums are CRC-32C."""

    topic_id: TopicId
    partition: int
    generation: int  # this and the next are the log's, as in its state file
    cleaned_by: int
    base_offset: int
    end_offset: int
    size: int
    first_batch: bytes  # its header; zeros if unknown
    last_batch: bytes
    largest_timestamp: int
    largest_offset: int
    index_size: int
    index_checksum: int
    time_index_size: int
    time_index_checksum: int
    aborts_checksum: int  # 0: there is no `.txnindex`
    epochs: tuple[EpochEntry, ...]

    @property
    def first_crc(self) -> int:
        """The CRC of the first batch; 0 if unknown."""
        return parse_header(self.first_batch).crc

    @property
    def version(self) -> StateVersion:
        return StateVersion(self.generation, self.cleaned_by)

    def has_epochs_from(self, log_start_offset: int) -> bool:
        """Returns True if it has the leader epoch of each of its offsets from `log_start_offset` on.

        A summary lacks the epochs below the log start of its time. The log may begin earlier now, because a crash
        came before that log start was stored, or because a repair has lowered it.
        """
        known_from = self.epochs[0].start_offset if self.epochs else self.end_offset
        return known_from <= max(self.base_offset, log_start_offset)

    def encode(self) -> bytes:
        """Returns the bytes of the file."""
        fields = _FIELDS.pack(_VERSION, self.topic_id.bytes, *self[1:-1])
        return with_checksum(fields + b"".join([_EPOCH.pack(*entry) for entry in self.epochs]))


def read_summary(file_system: FileSystem, path: str) -> SegmentSummary:
    """Reads the summary of a segment.

    :raises CorruptFileError: the file is missing or damaged.
    :raises OSError: see `read_small_file`.
    """
    try:
        data = read_checked(file_system, path)
        version, topic_id, *numbers = _FIELDS.unpack_from(data)
        epochs = tuple(map(EpochEntry._make, _EPOCH.iter_unpack(data[_FIELDS.size :])))
    except FileNotFoundError as error:
        raise CorruptFileError(f"{path} is missing") from error
    except struct.error as error:
        raise CorruptFileError(f"{path} has another format") from error
    if version != _VERSION:
        raise CorruptFileError(f"{path} has version {version}; only {_VERSION} is known")
    return SegmentSummary._make((topic_id_of(topic_id), *numbers, epochs))
