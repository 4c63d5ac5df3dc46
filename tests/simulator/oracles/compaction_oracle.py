"""Checks what compaction removes: rules 2 and 3, at each cleaning of a log and each truncation of a cleaned log.

2   the remaining records keep their offsets, keys and values, and the remaining batches keep their offset ranges
3   a record is removed only if a later committed record has its key. A tombstone may also go once its batch's delete
    horizon has passed, which is delete.retention.ms after its first cleaning (KIP-534). If a truncation removes the
    later record, the log must hold the earlier one again, or another record of the key that came after it
T19 a marker of a transaction goes only once its own delete horizon has passed
41  neither a tombstone nor a marker goes for its age before every replica has had it

Records of aborted transactions may always go, and replace nothing. Those that are undecided stay, and replace nothing
yet.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, NamedTuple

from klamm.broker.log.upkeep.compaction.cleaning import CleanedBytes, Cleaning, SourceFile
from klamm.proto.identifiers import TopicIdPartition
from klamm.proto.records.batch import DELETE_HORIZON_FLAG, check_stored_batch
from klamm.proto.records.codec import read_batch
from simulator.oracles.breach import Report
from simulator.oracles.hooks import Hooks


class Kept(NamedTuple):
    """One record."""

    offset: int
    key: bytes | None
    value: bytes | None


class CleanBatch(NamedTuple):
    """A batch of a log, before or after a cleaning."""

    base_offset: int
    last_offset: int
    horizon_ms: int | None  # its tombstones, or its marker, may be removed after this time
    records: tuple[Kept, ...]
    has_marker: bool = False


type Offsets = Mapping[bytes | None, Collection[int]]
"""The offsets of each key's records."""


class Context(NamedTuple):
    """The log that is cleaned."""

    broker_id: int
    partition: TopicIdPartition
    later: Offsets  # the records that count, of the whole log
    committed_end: int | None  # None: not known
    aborted: frozenset[int] = frozenset()
    undecided: frozenset[int] = frozenset()
    reached: tuple[tuple[int, int], ...] = ()  # the other replicas, each with the highest log end that it has had


def batches_of(data: bytes) -> tuple[CleanBatch, ...]:
    """All batches in a segment's bytes. :raises CorruptRecordError: as `check_stored_batch`."""
    found = []
    position = 0
    while position < len(data):
        header = check_stored_batch(data, position)
        batch_bytes = data[position : position + header.size_bytes]
        position += header.size_bytes
        records: tuple[Kept, ...] = ()
        if header.record_count and not header.is_control:
            records = tuple(Kept(each.offset, each.key, each.value) for each in read_batch(batch_bytes))
        horizon_ms = header.base_timestamp if header.attributes & DELETE_HORIZON_FLAG else None
        has_marker = header.is_control and header.record_count > 0
        found.append(CleanBatch(header.base_offset, header.last_offset, horizon_ms, records, has_marker))
    return tuple(found)


class CompactionOracle:
    """After `listen` it sees cleanings by itself; truncations must be reported to it."""

    def __init__(
        self, report: Report, read: Callable[[str, int], bytes], context: Callable[[str], Context | None]
    ) -> None:
        """`read(path, size)` returns the start of the running broker's file; `context(directory)` describes a log."""
        self._report = report
        self._read = read
        self._context = context
        self._dropped: dict[tuple[int, TopicIdPartition], dict[bytes | None, list[int]]] = {}
        self._expired: dict[tuple[int, TopicIdPartition], dict[bytes | None, int]] = {}
        self._undone: dict[TopicIdPartition, set[Kept]] = {}

    def listen(self, hooks: Hooks) -> None:
        """Wraps the method that cleans segments."""
        hooks.around(Cleaning, "clean", self._clean)

    def _clean(
        self,
        clean: Callable[..., CleanedBytes],
        cleaning: Cleaning,
        sources: Sequence[SourceFile],
        *rest: Any,
    ) -> CleanedBytes:
        context = self._context(cleaning._directory)
        if context is None:
            return clean(cleaning, sources, *rest)
        old = [batch for source in sources for batch in batches_of(self._read(source.path, source.size))]
        cleaned = clean(cleaning, sources, *rest)
        if cleaned.segment is not None:
            new = batches_of(self._read(cleaned.segment.path, cleaned.segment.size))
            self.cleaned(context, old, new, now_ms=cleaning._now_ms, retention_ms=cleaning._config.delete_retention_ms)
        return cleaned

    def cleaned(
        self, context: Context, old: Sequence[CleanBatch], new: Sequence[CleanBatch], *, now_ms: int, retention_ms: int
    ) -> None:
        """A cleaning replaced the batches `old` with `new`."""
        broker_id, partition, later, committed_end, aborted, undecided, _ = context
        where = f"broker {broker_id} cleaned {partition}"
        self._check_bounds(where, old, new)
        self._check_markers(context, where, old, new, now_ms)
        left = {record.offset: record for batch in new for record in batch.records}
        places: dict[bytes | None, list[int]] = {key: list(offsets) for key, offsets in later.items()}
        for batch in old:
            for record in batch.records:
                if record.offset not in aborted and record.offset not in undecided:
                    places.setdefault(record.key, []).append(record.offset)
        before = {batch.base_offset: batch.horizon_ms for batch in old}
        for batch in old:
            for record in batch.records:
                kept = left.pop(record.offset, None)
                if kept is not None and kept != record:
                    self._report(2, f"{where}, and {record} has become {kept}")
                elif kept is None and record.offset in undecided:
                    self._report(3, f"{where} and dropped {record}, whose transaction is open")
                elif kept is None and record.offset in aborted:
                    self._undone.setdefault(partition, set()).add(record)
                elif kept is None:
                    self._check_dropped(context, record, batch, places.get(record.key, ()), committed_end, now_ms)
        if left:
            self._report(2, f"{where}, and has {next(iter(left.values()))}, which was not there")
        for batch in new:
            horizon_ms = batch.horizon_ms
            if horizon_ms is not None and before.get(batch.base_offset) is None and horizon_ms < now_ms + retention_ms:
                self._report(
                    3,
                    f"{where}, and tombstones from offset {batch.base_offset} on may go {horizon_ms - now_ms} ms later",
                )

    def undone(self, partition: TopicIdPartition) -> frozenset[Kept]:
        """The records that any broker removed because their transaction was aborted."""
        return frozenset(self._undone.get(partition, ()))

    def _check_bounds(self, where: str, old: Sequence[CleanBatch], new: Sequence[CleanBatch]) -> None:
        known = {(batch.base_offset, batch.last_offset) for batch in old}
        for batch in new:
            if (batch.base_offset, batch.last_offset) not in known:
                self._report(
                    2,
                    f"{where}: there was no batch from {batch.base_offset} to {batch.last_offset} before",
                )

    def _check_markers(
        self, context: Context, where: str, old: Sequence[CleanBatch], new: Sequence[CleanBatch], now_ms: int
    ) -> None:
        left = {batch.base_offset for batch in new if batch.has_marker}
        for batch in old:
            if not batch.has_marker or batch.base_offset in left:
                continue
            self._check_all_had(context, batch.base_offset, f"{where} and dropped the marker at {batch.base_offset}")
            if batch.horizon_ms is None or batch.horizon_ms > now_ms:
                self._report(
                    "T19",
                    f"{where} and dropped the marker at offset {batch.base_offset}, whose time is not over: "
                    f"{batch.horizon_ms}, and it is {now_ms}",
                )

    def _check_all_had(self, context: Context, offset: int, what: str) -> None:
        for broker_id, end_offset in context.reached:
            if end_offset <= offset:
                self._report(41, f"{what}, but the replica on broker {broker_id} has only come to {end_offset}")

    def _check_dropped(
        self,
        context: Context,
        record: Kept,
        batch: CleanBatch,
        places: Collection[int],
        committed_end: int | None,
        now_ms: int,
    ) -> None:
        broker_id, partition = context.broker_id, context.partition
        if record.key is None:
            return  # records without a key cannot be compacted, and are removed
        successors = [offset for offset in places if offset > record.offset]
        where = f"broker {broker_id} cleaned {partition} and dropped {record}"
        if record.value is None and batch.horizon_ms is not None and batch.horizon_ms <= now_ms:
            expired = self._expired.setdefault((broker_id, partition), {})  # it may be removed, whatever follows it
            expired[record.key] = max(record.offset, expired.get(record.key, -1))
            if not successors:
                self._check_all_had(context, record.offset, where)
            return
        if not successors:
            if record.value is not None:
                self._report(3, f"{where}, which was the newest of its key")
            else:
                self._report(3, f"{where}, a tombstone whose time is not over: {batch.horizon_ms}, and it is {now_ms}")
            return
        if committed_end is not None and min(successors) >= committed_end:
            self._report(
                3,
                f"{where} for the one at offset {min(successors)}; what is committed ends at {committed_end}",
            )
        self._dropped.setdefault((broker_id, partition), {}).setdefault(record.key, []).append(record.offset)

    # --- truncations -----------------------------------------------------------------------------------------

    def was_cleaned(self, broker_id: int, partition: TopicIdPartition) -> bool:
        """True if compaction has removed records of this replica in favour of later ones."""
        return bool(self._dropped.get((broker_id, partition)))

    def truncated(self, broker_id: int, partition: TopicIdPartition, end_offset: int, present: Offsets) -> None:
        """A log was truncated, and now holds the records in `present`."""
        expired = self._expired.get((broker_id, partition), {})
        for key, dropped in self._dropped.get((broker_id, partition), {}).items():
            below = [offset for offset in dropped if offset < end_offset]
            if not below:
                continue
            newest = max((*present.get(key, ()), expired[key] if expired.get(key, end_offset) < end_offset else -1))
            if newest < max(below):
                self._report(
                    3,
                    f"broker {broker_id} truncated {partition} to {end_offset}; the record of {key!r} at offset "
                    f"{max(below)} was dropped for the sake of what is truncated",
                )
                return

    def forget(self, broker_id: int, partition: TopicIdPartition) -> None:
        """The log was emptied or deleted."""
        self._dropped.pop((broker_id, partition), None)
        self._expired.pop((broker_id, partition), None)
