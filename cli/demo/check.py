"""The final checks of the failover demo, as pure functions: acknowledged records must exist, and replicas must be
equal. Pure.

Every record has a number, which is part of its value: `<number> TAB <line>`. The numbers grow in the order in which the
records of a key were sent.

    lost        an acknowledged record is not in its partition
    moved       an acknowledged record is there, but at another offset
    doubled     a record is there twice
    altered     a stored record was never sent
    reordered   a record comes before an earlier one with the same key, or a key is in two partitions
    gap         some offsets are missing
    unread      the consumer that read during the demo did not get each stored record once and in order
    differing   two replicas have different bytes below the high watermark
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple, override

from ...proto.errors import CorruptRecordError
from ...proto.records.batch import RecordBatchHeader, batches

type BreachKind = Literal["lost", "moved", "doubled", "altered", "reordered", "gap", "unread", "differing"]


class StoredRecord(NamedTuple):
    """A record that was read back at the end."""

    offset: int
    key: bytes | None
    value: bytes | None


class SentRecord(NamedTuple):
    """A record that was sent. Its number is its index in the list of all records."""

    key: bytes
    line: bytes


@dataclass(frozen=True, slots=True)
class Breach:
    """An error that a check has found."""

    kind: BreachKind
    detail: str

    @override
    def __str__(self) -> str:
        return f"{self.kind}: {self.detail}"


@dataclass(slots=True)
class PartitionCheck:
    """The result for one partition: the numbers of its records by offset, and the errors."""

    numbers: list[int] = field(default_factory=list)  # -1: a record that was never sent
    breaches: list[Breach] = field(default_factory=list)


def encode_value(number: int, line: bytes) -> bytes:
    """Returns the value of the record with this number."""
    return b"%d\t%b" % (number, line)


def number_of(value: bytes | None) -> int | None:
    """Returns the number in a value, or None if it has none."""
    head, tab, _ = (value or b"").partition(b"\t")
    return int(head) if tab and head.isdigit() else None


def check_partition(
    partition: int, sent: Sequence[SentRecord], acked: Mapping[int, int], stored: Iterable[StoredRecord]
) -> PartitionCheck:
    """Checks all records of a partition. `acked` has the acknowledged offsets of this partition by record number.

    A record that was sent but not acknowledged may or may not be there.
    """
    result = PartitionCheck()
    breaches = result.breaches
    positions: dict[int, int] = {}
    newest_of_key: dict[bytes, int] = {}
    for record in stored:
        where = f"partition {partition} offset {record.offset}"
        if record.offset != len(result.numbers):
            breaches.append(Breach("gap", f"{where} where {len(result.numbers)} was due"))
            result.numbers.extend([-1] * (record.offset - len(result.numbers)))
        number = _number_as_sent(record, sent)
        result.numbers.append(-1 if number is None else number)
        if number is None:
            breaches.append(Breach("altered", f"{where}: {record.key!r} {record.value!r:.80} was never sent"))
            continue
        if number in positions:
            breaches.append(Breach("doubled", f"{where}: record {number} is at offset {positions[number]} too"))
            continue
        positions[number] = record.offset
        key = sent[number].key
        if newest_of_key.get(key, -1) > number:
            breaches.append(Breach("reordered", f"{where}: record {number} after {newest_of_key[key]} of {key!r}"))
        newest_of_key[key] = max(number, newest_of_key.get(key, -1))
    for number, offset in acked.items():
        if number not in positions:
            breaches.append(Breach("lost", f"partition {partition}: record {number}, acked at offset {offset}"))
        elif result.numbers[offset : offset + 1] != [number]:
            message = f"partition {partition}: record {number}, acked at offset {offset}, is at {positions[number]}"
            breaches.append(Breach("moved", message))
    return result


def check_keys(sent: Sequence[SentRecord], numbers_by_partition: Mapping[int, Sequence[int]]) -> list[Breach]:
    """Checks that no key is in two partitions, because its records would then have no order."""
    home: dict[bytes, int] = {}
    breaches = []
    for partition, numbers in numbers_by_partition.items():
        keys = sorted({sent[number].key for number in numbers if number >= 0})
        strays = [key for key in keys if home.setdefault(key, partition) != partition]
        breaches += [Breach("reordered", f"{key!r} is in partitions {home[key]} and {partition}") for key in strays]
    return breaches


def check_consumed(partition: int, stored_numbers: Sequence[int], consumed: Sequence[tuple[int, int]]) -> list[Breach]:
    """Checks that the consumer has seen each stored record once and in order. `consumed` is a list of (offset,
    number).
    """
    breaches = []
    for due, (offset, number) in enumerate(consumed):
        if offset != due:
            breaches.append(Breach("unread", f"partition {partition}: offset {offset} was read where {due} was due"))
            break
        if due >= len(stored_numbers) or stored_numbers[due] != number:
            there = stored_numbers[due] if due < len(stored_numbers) else "nothing"
            message = f"partition {partition} offset {offset}: record {number} was read, {there} is there now"
            breaches.append(Breach("unread", message))
            break
    if not breaches and len(consumed) < len(stored_numbers):
        missing = len(stored_numbers) - len(consumed)
        breaches.append(Breach("unread", f"partition {partition}: the last {missing} records were never read"))
    return breaches


def check_replicas(partition: int, high_watermark: int, replicas: Mapping[str, bytes]) -> list[Breach]:
    """Checks that all replicas have the same bytes below the high watermark. Each is the content of all of its
    segments.
    """
    names = sorted(replicas)
    parts = {name: memoryview(replicas[name])[: end_of(replicas[name], high_watermark)] for name in names}
    breaches = [
        Breach("differing", f"partition {partition}: {name} ends before the high watermark {high_watermark}")
        for name in names
        if end_offset(parts[name]) < high_watermark
    ]
    for name in names[1:]:
        if parts[name] != parts[names[0]]:
            offset = _first_difference(parts[names[0]], parts[name])
            message = f"partition {partition}: {names[0]} and {name} differ in the batch at offset {offset}"
            breaches.append(Breach("differing", message))
    return breaches


def end_of(log: bytes, high_watermark: int) -> int:
    """Returns the length of the complete batches below the high watermark."""
    end = 0
    for position, header in _batches(log):
        if header.last_offset >= high_watermark:
            break
        end = position + header.size_bytes
    return end


def end_offset(log: bytes | memoryview) -> int:
    """Returns the offset after the last complete batch, or 0 if there is none."""
    return max((header.last_offset + 1 for _, header in _batches(log)), default=0)


def _batches(log: bytes | memoryview) -> Iterable[tuple[int, RecordBatchHeader]]:
    """Yields each complete batch with its position. It stops at a damaged one, so that the replica is then found to be
    too short.
    """
    try:
        yield from batches(log)
    except CorruptRecordError:
        return


def _first_difference(log: memoryview, other: memoryview) -> int:
    for position, header in _batches(log):
        end = position + header.size_bytes
        if log[position:end] != other[position:end]:
            return header.base_offset
    return end_offset(log)


def _number_as_sent(record: StoredRecord, sent: Sequence[SentRecord]) -> int | None:
    number = number_of(record.value)
    if number is None or number >= len(sent):
        return None
    key, line = sent[number]
    return number if record.key == key and record.value == encode_value(number, line) else None
