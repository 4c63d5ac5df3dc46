"""Copies one partition. Batches keep their bytes and are never decoded, so transactions arrive with their markers.

The copy itself says where to resume. After each start and each failure, the copier asks for its end, fetches the last
copied batch again and compares it. From then on, the leader epochs of the source reveal a truncation (KIP-320).
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from ..client.structs import EARLIEST
from ..proto.errors import KafkaError, OffsetNotAvailableError, OffsetOutOfRangeError, UnsupportedForMessageFormatError
from ..proto.identifiers import NONE_ID, TopicPartition
from ..proto.records.batch import MAGIC_V2, RecordBatchHeader, batches
from .comparison import difference, is_same_batch
from .source import RETRY_S, Fetched, Position
from .survey import Migration, Pair, start_over
from .target import Note, now_ms

REFRESH_S: Final = 10.0
"""How often the copier looks at topics, settings and groups, and tries again what was refused."""
_MAGIC_AT: Final = 16


class _DivergedError(Exception):
    """The copy has records that the source no longer has, so that continuing would mix two histories."""


class PartitionCopy:
    """One thread at a time may call it. Others may read its attributes."""

    def __init__(self, migration: Migration, pair: Pair, name: TopicPartition, note: Note) -> None:
        assert pair.source is not None and pair.target is not None
        self.name: Final = name
        self.note: Final = note
        self.target_id: Final = pair.target.info.topic_id
        self.settings = pair.source.settings
        self.start = self.end = 0  # of the copy, as far as it is known to be committed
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
        """True if all attempts have failed for this long, or if a retry will not help."""
        return self.failing_since is not None and time.monotonic() - self.failing_since > seconds

    def position(self) -> Position | None:
        """Returns where to fetch, or None after a failure."""
        with self._noting_errors():
            if not self._has_resumed:
                target = self._migration.target
                self.end = target.admin.append_copy(self.name, self.target_id, NONE_ID)
                self.start = target.offsets([self.name], EARLIEST)[self.name]
                self._epoch, self._is_checked, self._has_resumed = NONE_ID, self.start >= self.end, True
                if self.start >= self.end:
                    self._complete_ms = now_ms()
            self._is_checked |= self._source_start >= self.end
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
            self.failing_since, self.note.error = None, ""

    @contextmanager
    def _noting_errors(self) -> Iterator[None]:
        try:
            yield
        except _DivergedError as error:
            self.note.stopped = f"{self.name}: {error}. {start_over(self.name.topic)}"
        except KafkaError as error:
            now = time.monotonic()
            self.retry_at = now + (RETRY_S if error.retriable else REFRESH_S)
            self.failing_since = (self.failing_since or now) if error.retriable else float("-inf")
            self.note.error = f"{self.name}: {error}"

    def _take(self, fetched: Fetched, asked_ms: int) -> None:
        data, (source_start, source_stable, source_end) = fetched.records, fetched.bounds
        if fetched.diverged_at != NONE_ID:
            raise _DivergedError(f"the source has lost its records from offset {fetched.diverged_at} on")
        if source_end < self.end:  # a new leader may not know yet how much is committed
            raise OffsetNotAvailableError(f"the source ends at offset {source_end}, and the copy at {self.end}")
        if len(data) > _MAGIC_AT and data[_MAGIC_AT] != MAGIC_V2:
            raise UnsupportedForMessageFormatError(
                f"the records at offset {self.end} have the format of Kafka 0.10 or older. Copy this topic with "
                "MirrorMaker, or wait until retention has deleted them"
            )
        self.note.source_end, found = source_end, list(batches(data))
        if found and not self._is_checked:
            if found[0][1].base_offset < self.end:  # otherwise compaction has removed it
                self._check_last(found.pop(0)[1])
            self._is_checked = True
        if (found or self.end < self._source_start == source_end) and not self._append(data, found):
            return
        if self.start < source_start <= self.end:
            self.start = self._migration.target.admin.delete_records({self.name: source_start})[self.name]
        if self._is_checked and self.end >= source_end:
            self._check_deletions(source_stable)
            self.note.caught_up_ms = self._complete_ms = asked_ms

    def _append(self, data: bytes, found: list[tuple[int, RecordBatchHeader]]) -> bool:
        """Returns False if the copy ends elsewhere, for example because a second copier is running."""
        before = self.end
        start = end = max(before, self._source_start)
        records = b""
        if found:
            (begin, first), (at, last) = found[0], found[-1]
            # If the source starts inside a batch, that is copied whole, and the start is moved afterwards.
            start, end, records = min(start, first.base_offset), last.next_offset, data[begin : at + last.size_bytes]
            self._has_gaps |= sum(header.record_count for _, header in found) < end - start
            self._epoch = last.partition_leader_epoch
        self._has_resumed = False  # until the outcome is known
        admin = self._migration.target.admin
        self.end = admin.append_copy(self.name, self.target_id, before, records, start_offset=start)
        self._has_resumed = self.end == end
        if self._has_resumed and self._source_start > before:
            self.start = start if start > before else self.start
            self.note.lost += self._source_start - before if before else 0
        self.copied += max(0, self.end - start)
        return self._has_resumed

    def _check_last(self, theirs: RecordBatchHeader) -> None:
        ours = self._migration.target.read(self.name, self.end - 1, committed=False).records
        is_same = all(is_same_batch(theirs, each) for _, each in list(batches(ours))[:1])
        if theirs.next_offset != self.end or not is_same:
            raise _DivergedError(f"the source has lost records, and now has others at offset {self.end - 1}")
        self._epoch = theirs.partition_leader_epoch

    def _find_range(self) -> None:
        start, _, end = self._migration.source.bounds([self.name])[self.name]
        if end < self.end:
            raise _DivergedError(f"the source has lost its records from offset {end} on")
        self._source_start, self._epoch, self._is_checked = start, NONE_ID, self.start >= self.end

    def _check_deletions(self, source_stable: int) -> None:
        """The source removes tombstones and markers after delete.retention.ms. A copy that has missed one would keep a
        deleted key, or an open transaction, for ever. If that is possible, all keys are compared.
        """
        is_late = now_ms() - self._complete_ms > int(self.settings["delete.retention.ms"])
        if self._has_gaps and is_late and "compact" in self.settings["cleanup.policy"]:
            missed = "the source has compacted away a tombstone or a marker before it was copied"
            if self._migration.target.bounds([self.name])[self.name].stable < source_stable:
                raise _DivergedError(f"{missed}, so a transaction stays open")
            if found := difference(self._migration, self.name, is_compacted=True, end=self.end):
                raise _DivergedError(f"{missed}, so {found}")
        self._has_gaps = False
