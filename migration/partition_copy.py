"""Copies one partition. Batches keep their bytes and are never decoded, so transactions arrive with their markers.

The copy itself says where to resume. After each start and each failure, the copier asks for its end, fetches the last
copied batch again and compares it. From then on, the leader epochs of the source reveal a truncation (KIP-320).
Nothing is deleted here: the start of the copy moves with the cuts (`cuts.py`).
"""

import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from ..client.structs import EARLIEST
from ..proto.copy_notes import Note
from ..proto.delays import BINDING
from ..proto.errors import KafkaError, OffsetNotAvailableError, OffsetOutOfRangeError, UnsupportedForMessageFormatError
from ..proto.identifiers import NONE_ID, TopicPartition
from ..proto.records.batch import MAGIC_V2, RecordBatchHeader, batches
from .comparison import difference, is_same_batch
from .source import RETRY_S, Fetched, Position
from .survey import Migration, Pair, start_over
from .target import now_ms

REFRESH_S: Final = 10.0
"""How often the copier looks at topics, settings and groups, and tries again what was refused."""
_MAGIC_AT: Final = 16
"""Where every format of records has its version. The older formats have no batch header that could be parsed."""


class _DivergedError(Exception):
    """The copy has records that the source no longer has, so that continuing would mix two histories."""


class _Batch(NamedTuple):
    position: int  # in the fetched bytes
    header: RecordBatchHeader


class PartitionCopy:
    """The copy of one partition. One thread at a time may call it, and others may read its attributes."""

    def __init__(self, migration: Migration, pair: Pair, name: TopicPartition, note: Note) -> None:
        assert pair.source is not None and pair.target is not None
        self.name: Final = name
        self.note: Final = note
        note.began_ms = note.began_ms or now_ms()
        note.topic_problem = ""
        self.target_id: Final = pair.target.info.topic_id
        self.settings = pair.source.settings
        self.start = 0  # of the copy
        self.end = 0  # of the copy, as far as it is known to be committed
        self.reached = 0  # each offset below it is in the copy, or was added to `skips`
        self.skips: Final[deque[range]] = deque()  # offsets that the source may have deleted before they were copied
        self.copied = 0  # offsets
        self.retry_at = 0.0
        self.failing_since: float | None = None  # minus infinity if a retry will not help
        self._migration = migration
        self._source_id = pair.source.topic_id
        self._epoch = NONE_ID
        self._source_start = 0  # if it is beyond the end, the copy must jump there
        self._has_resumed = False
        self._is_checked = False  # the last copied batch is still the source's
        self._complete_ms = note.caught_up_ms  # no tombstone or marker from before this time was missed
        self._has_gaps = True  # since then; an earlier copier may have seen some

    def has_failed_for(self, seconds: float) -> bool:
        """Returns True if all attempts have failed for this long, or if a retry will not help."""
        return self.failing_since is not None and time.monotonic() - self.failing_since > seconds

    def take_skips(self) -> list[range]:
        """Empties `skips`, and returns what it had. Another thread may call this."""
        return [self.skips.popleft() for _ in range(len(self.skips))]

    def position(self) -> Position | None:
        """Returns where to fetch, or None after a failure."""
        with self._noting_errors():
            if not self._has_resumed:
                self._resume()
            if self._source_start >= self.end:  # the source no longer has the last copied batch
                self._is_checked = True
            offset = max(self._source_start, self.end) if self._is_checked else self.end - 1
            return Position(self._source_id, offset, self._epoch)
        return None

    def take(self, fetched: Fetched | KafkaError, asked_ms: int) -> None:
        """Takes the result of a fetch at `position`, which began at `asked_ms`."""
        with self._noting_errors():
            if isinstance(fetched, OffsetOutOfRangeError):
                self._find_range()
            elif isinstance(fetched, KafkaError):
                raise fetched
            else:
                self._take(fetched, asked_ms)
            self.failing_since = None
            self.note.error = ""

    def _resume(self) -> None:
        """Asks Klamm where the copy starts and ends."""
        target = self._migration.target
        self.end = target.admin.append_copy(self.name, self.target_id, NONE_ID)
        self.start = target.offsets([self.name], EARLIEST)[self.name]
        is_empty = self.start >= self.end
        self._epoch = NONE_ID
        self._is_checked = is_empty
        self._has_resumed = True
        if is_empty:
            self._complete_ms = now_ms()

    @contextmanager
    def _noting_errors(self) -> Iterator[None]:
        """Catches the errors of a block, puts them into the note, and decides when to try again."""
        try:
            yield
        except _DivergedError as error:
            self.note.stopped = f"{self.name}: {error}. {start_over(self.name.topic)}"
        except KafkaError as error:
            now = time.monotonic()
            if error.retriable:
                self.retry_at = now + RETRY_S
                self.failing_since = self.failing_since or now
            else:
                self.retry_at = now + REFRESH_S
                self.failing_since = float("-inf")
            self.note.error = f"{self.name}: {error}"

    def _take(self, fetched: Fetched, asked_ms: int) -> None:
        data = fetched.records
        source = fetched.bounds
        if fetched.diverged_at != NONE_ID:
            raise _DivergedError(f"the source has lost its records from offset {fetched.diverged_at} on")
        if source.end < self.end:  # a new leader may not know yet how much is committed
            raise OffsetNotAvailableError(f"the source ends at offset {source.end}, and the copy at {self.end}")
        if len(data) > _MAGIC_AT and data[_MAGIC_AT] != MAGIC_V2:
            raise UnsupportedForMessageFormatError(
                f"the records at offset {self.end} have the format of Kafka 0.10 or older. Copy this topic with "
                "MirrorMaker, or wait until retention has deleted them"
            )
        self.note.source_end = source.end

        new_batches = [_Batch(position, header) for position, header in batches(data)]
        if new_batches and not self._is_checked:
            if new_batches[0].header.base_offset < self.end:
                self._check_last(new_batches.pop(0).header)
            self._is_checked = True

        if (start := max(source.start, self._source_start)) > self.reached:
            self.skips.append(range(self.reached, start))

        must_jump_to_end = self.end < source.end and self._source_start == source.end
        if new_batches or must_jump_to_end:
            is_appended = self._append(data, new_batches)
            if not is_appended:
                return

        if self._is_checked:
            self.reached = self.end
        if self._is_checked and self.end >= source.end:
            self._check_deletions(source.stable)
            self.note.caught_up_ms = asked_ms
            self._complete_ms = asked_ms

    def _append(self, data: bytes, new_batches: list[_Batch]) -> bool:
        """Appends these batches of `data`, after a jump to the source's start if that is beyond the copy's end.

        Returns False if the copy then ends elsewhere, for example because a second copier is running.
        """
        old_end = self.end
        start = end = max(old_end, self._source_start)
        records = b""
        if new_batches:
            first = new_batches[0]
            last = new_batches[-1]
            # If the source starts inside a batch, all of that batch is copied, and the start is moved afterwards.
            start = min(start, first.header.base_offset)
            end = last.header.next_offset
            records = data[first.position : last.position + last.header.size_bytes]
            if sum(batch.header.record_count for batch in new_batches) < end - start:
                self._has_gaps = True
            self._epoch = last.header.partition_leader_epoch

        self._has_resumed = False  # until the outcome is known
        admin = self._migration.target.admin
        self.end = admin.append_copy(
            self.name, self.target_id, old_end, records, start_offset=start, keep_records=old_end > 0
        )
        self._has_resumed = self.end == end

        if self._has_resumed and self._source_start > old_end:
            if not old_end:  # what was deleted before the copy began does not count as lost
                self.start = start
            elif not self.settings.get(BINDING):  # delayed records have only moved on
                self.note.lost += max(0, self._source_start - old_end)
        self.copied += max(0, self.end - start)
        return self._has_resumed

    def _check_last(self, theirs: RecordBatchHeader) -> None:
        """Checks that this batch of the source is the last one of the copy."""
        fetched = self._migration.target.read(self.name, self.end - 1, committed=False)
        if "compact" not in self.settings["cleanup.policy"]:
            fetched.require_records(self.name, self.end - 1)
        ours = [header for _, header in batches(fetched.records)]
        is_same = not ours or is_same_batch(theirs, ours[0])
        if theirs.next_offset != self.end or not is_same:
            raise _DivergedError(f"the source has lost records, and now has others at offset {self.end - 1}")
        self._epoch = theirs.partition_leader_epoch

    def _find_range(self) -> None:
        """Asks which offsets the source has, after a fetch was out of range.

        The start of an inbox or a ladder moves five times a second, so no needless request may delay the next fetch.
        """
        source = self._migration.source
        self._source_start = source.starts([self.name])[self.name]
        if self._source_start < self.end:
            source_end = source.bounds([self.name])[self.name].end
            if source_end < self.end:
                raise _DivergedError(f"the source has lost its records from offset {source_end} on")
        self._epoch = NONE_ID
        self._is_checked = self.start >= self.end

    def _check_deletions(self, source_stable: int) -> None:
        """Compares all keys if the copy may have missed a tombstone or a marker.

        The source removes those after delete.retention.ms. A copy that has missed one would keep a deleted key, or an
        open transaction, for ever.
        """
        is_late = now_ms() - self._complete_ms > int(self.settings["delete.retention.ms"])
        if self._has_gaps and is_late and "compact" in self.settings["cleanup.policy"]:
            missed = "the source has compacted away a tombstone or a marker before it was copied"
            if self._migration.target.bounds([self.name])[self.name].stable < source_stable:
                raise _DivergedError(f"{missed}, so a transaction stays open")
            if consequence := difference(self._migration, self.name, is_compacted=True, end=self.end):
                raise _DivergedError(f"{missed}, so {consequence}")
        self._has_gaps = False
