"""Compares the replicas of a compacted topic by what compaction must keep: the latest record of each key.

Each broker compacts at its own pace, so the batches can differ. But each key's latest record must be at the same offset
on every replica. A tombstone counts as no record, and so do records of transactions that are aborted or still open.

A replica may have records past the end of another one, written while the cluster shut down. A key whose latest record
is there is not compared, because its older record may have been compacted away. All replicas were in sync when the
clients had stopped, so each must reach the high watermark of that time.

Finally, __consumer_offsets must hold the offsets that the coordinators reported at the end.
"""

import struct
from collections.abc import Iterable, Mapping, Sequence

from klamm.proto.errors import KafkaError
from klamm.proto.records.batch import RecordBatchHeader, check_batch
from klamm.proto.records.codec import decode_errors, read_batch
from klamm.proto.records.transaction_marker import read_marker

from campaigns.history.findings import AnomalyName, Findings
from campaigns.history.history import CommittedOffset, CompactedLog, KeyedRecord, Operation

_INT16 = struct.Struct(">h")
_INT32 = struct.Struct(">i")
_INT64 = struct.Struct(">q")
_OFFSET_KEY_VERSIONS = (0, 1)
_DAMAGED: tuple[type[Exception], ...] = (KafkaError, *decode_errors())


class CompactedLogError(Exception):
    """The bytes are not a valid compacted log. The message says where and why."""


# --- from bytes ---------------------------------------------------------------------------------------------------


def latest_records(segments: Iterable[tuple[int, bytes]]) -> tuple[int, tuple[KeyedRecord, ...]]:
    """The log end offset and each key's latest record, by offset. `segments`: base offset and bytes of each, in order.

    :raises CompactedLogError: a batch is damaged, offsets do not rise, or a record has no key
    """
    latest = _Latest()
    end = 0
    for base_offset, data in segments:
        if base_offset < end:
            raise CompactedLogError(f"the segment of {base_offset} begins before {end}, where the one before it ended")
        end = base_offset
        position = 0
        while position < len(data):
            end, position = _read_batch(base_offset, data, position, end, latest)
    records = [
        KeyedRecord(offset, key.hex(), None if value is None else value.hex())
        for key, (offset, value) in latest.records.items()
    ]
    return end, tuple(sorted(records))


class _Latest:
    """Each key's latest record. Those of a transaction count from its marker on, as if they had counted all along."""

    def __init__(self) -> None:
        self.records: dict[bytes, tuple[int, bytes | None]] = {}
        self._open: dict[int, dict[bytes, tuple[int, bytes | None]]] = {}  # by producer id: of its transaction

    def see(self, header: RecordBatchHeader, key: bytes, offset: int, value: bytes | None) -> None:
        records = self._open.setdefault(header.producer_id, {}) if header.is_transactional else self.records
        records[key] = (offset, value)

    def end(self, producer_id: int, *, commits: bool) -> None:
        """The producer's transaction has ended."""
        for key, record in self._open.pop(producer_id, {}).items():
            if commits and (key not in self.records or self.records[key][0] < record[0]):
                self.records[key] = record


def _read_batch(segment: int, data: bytes, position: int, end: int, latest: _Latest) -> tuple[int, int]:
    """Adds a batch to `latest`; returns where the next may begin: its offset and its place in the segment."""
    where = f"segment {segment} at byte {position}"
    try:
        header = check_batch(data, position)
        batch = data[position : position + header.size_bytes]
        has_records = header.record_count and not header.is_control
        found = [(one.offset, one.key, one.value) for one in read_batch(batch)] if has_records else []
    except _DAMAGED as error:
        raise CompactedLogError(f"{where}: {error}") from error
    if header.base_offset < end:
        raise CompactedLogError(f"{where}: offset {header.base_offset} where {end} is next")
    for offset, key, value in found:
        if not end <= offset <= header.last_offset:
            raise CompactedLogError(f"{where}: a record of offset {offset} where {end} is next")
        if key is None:
            raise CompactedLogError(f"{where}: the record of offset {offset} has no key")
        latest.see(header, bytes(key), offset, None if value is None else bytes(value))
        end = offset + 1
    if (marker := read_marker(batch, header)) is not None:
        latest.end(marker.producer_id, commits=marker.commits)
    return header.next_offset, position + header.size_bytes


def committed_offsets(
    records: Sequence[KeyedRecord], numbers: Mapping[tuple[str, int], int]
) -> tuple[CommittedOffset, ...]:
    """Decodes records of __consumer_offsets. `numbers` has the history's number of each topic-partition.

    :raises CompactedLogError: a record of a committed offset ends early, or names a partition that has no number.
    """
    found = []
    for record in records:
        key = bytes.fromhex(record.key)
        try:
            if record.value is None or _INT16.unpack_from(key)[0] not in _OFFSET_KEY_VERSIONS:
                continue
            group, position = _string(key, 2)
            topic, position = _string(key, position)
            topic_partition = (topic, _INT32.unpack_from(key, position)[0])
            offset = _INT64.unpack_from(bytes.fromhex(record.value), 2)[0]
        except struct.error as error:
            raise CompactedLogError(f"the record of offset {record.offset} ends early: {error}") from error
        if topic_partition not in numbers:
            raise CompactedLogError(
                f"the record of offset {record.offset} is of {topic}-{topic_partition[1]}, which nobody reads"
            )
        found.append(CommittedOffset(group, numbers[topic_partition], offset))
    return tuple(sorted(found))


def _string(data: bytes, position: int) -> tuple[str, int]:
    end = position + 2 + _INT16.unpack_from(data, position)[0]
    return data[position + 2 : end].decode(), end


# --- to a verdict -------------------------------------------------------------------------------------------------


class CompactedLogs:
    """Collects all replicas and the final offsets that the coordinators reported, and then compares them."""

    def __init__(self, findings: Findings) -> None:
        self._findings = findings
        self._logs: dict[tuple[str, int], list[tuple[int, CompactedLog]]] = {}
        self._reported: dict[tuple[str, int], tuple[int, int | None]] = {}  # by group and partition: entry and offset

    def see(self, number: int, log: CompactedLog) -> None:
        """A replica."""
        self._logs.setdefault((log.topic, log.partition), []).append((number, log))

    def see_reported(self, number: int, operation: Operation) -> None:
        """A `final-committed`: what a coordinator reported after all clients had stopped."""
        if operation.outcome == "ok" and operation.group is not None:
            for partition, offset in operation.positions:
                self._reported[operation.group, partition] = (number, offset)

    @property
    def unchecked(self) -> tuple[str, ...]:
        """Describes what could not be checked."""
        words = [
            f"replicas of {topic}-{partition} were not compared: there is one"
            for (topic, partition), logs in sorted(self._logs.items())
            if len(logs) < 2
        ]
        committed = {
            (one.group, one.partition) for logs in self._logs.values() for _, log in logs for one in log.committed
        }
        unknown_groups = sorted({group for group, _ in committed - set(self._reported)})
        if unknown_groups:
            words.append(f"the offsets of groups {', '.join(unknown_groups)} were not asked for at the end")
        if self._reported and not self._logs:
            words.append("no replica shows what groups had committed at the end")
        return tuple(words)

    def conclude(self) -> None:
        """Adds the anomalies to the findings."""
        for logs in self._logs.values():
            first = max(logs, key=lambda pair: pair[1].log_end_offset)
            for number, log in logs:
                if log.log_end_offset < log.high_watermark:
                    self._add(
                        (number,),
                        f"{_name(log)} ends at {log.log_end_offset}, and all before {log.high_watermark} was committed",
                    )
                if log is not first[1]:
                    self._compare(first, (number, log))
        if self._logs:
            self._compare_with_reported()

    def _compare(self, first: tuple[int, CompactedLog], second: tuple[int, CompactedLog]) -> None:
        one, other = first[1], second[1]
        end = other.log_end_offset  # no log ends later than the first
        mine, its = ({record.key: record for record in log.records} for log in (one, other))
        for key in sorted(mine.keys() | its.keys()):
            here, there = mine.get(key), its.get(key)
            if here is not None and here.offset >= end:
                continue  # the other log ends before it, and the older record may have been compacted away
            if _kept(here) != _kept(there):
                self._add(
                    (first[0], second[0]),
                    f"key {_shown(key)}: {_name(one)} {_said(here)}, {_name(other)} {_said(there)}",
                )

    def _compare_with_reported(self) -> None:
        """A group's offsets are in whichever partition mentions the group. If none does, it has no offsets."""
        for number, log in (pair for logs in self._logs.values() for pair in logs):
            for one in log.committed:
                reported = self._reported.get((one.group, one.partition))
                if reported is not None and reported[1] != one.offset:
                    self._differs(
                        (reported[0], number), one.group, one.partition, reported[1], f"{_name(log)} says {one.offset}"
                    )
        for (group, partition), (number, offset) in self._reported.items():
            if offset is None:
                continue
            for logs in self._logs.values():
                lacking = [pair for pair in logs if not _holds(pair[1], group, partition)]
                if len(lacking) < len(logs):  # this is the group's partition
                    for where, log in lacking:
                        self._differs((number, where), group, partition, offset, f"{_name(log)} says nothing")
            if not any(_holds(log, group, partition) for logs in self._logs.values() for _, log in logs):
                self._differs((number,), group, partition, offset, "no replica says anything")

    def _differs(self, entries: tuple[int, ...], group: str, partition: int, offset: int | None, what: str) -> None:
        reported = "nothing" if offset is None else str(offset)
        description = f"group {group} had committed {reported}, as its coordinator reported at the end; {what}"
        self._findings.add(AnomalyName.COMMITTED_DIFFERS, partition, entries, description)

    def _add(self, entries: tuple[int, ...], description: str) -> None:
        self._findings.add(AnomalyName.REPLICAS_DIFFER, None, entries, description)


def _holds(log: CompactedLog, group: str, partition: int) -> bool:
    return any(one.group == group and one.partition == partition for one in log.committed)


def _kept(record: KeyedRecord | None) -> KeyedRecord | None:
    """None where there is no record, or a tombstone."""
    return None if record is None or record.value is None else record


def _name(log: CompactedLog) -> str:
    return f"broker {log.broker}, {log.topic}-{log.partition}"


def _said(record: KeyedRecord | None) -> str:
    if record is None:
        return "has nothing"
    if record.value is None:
        return f"has a tombstone at {record.offset}"
    return f"has {_shown(record.value)} at {record.offset}"


def _shown(text: str) -> str:
    return repr(bytes.fromhex(text)[:60])[1:]
