"""Finds and reads the records that brokers have set aside instead of deleting them."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from ..client.consumer_record import headers_size
from ..client.structs import ConsumerRecord, SetAsideInfo
from ..proto.errors import CorruptRecordError, KafkaError, ResourceNotFoundError
from ..proto.identifiers import RECORD_BATCH_BYTES_MAX
from ..proto.records.batch import (
    HEADER_SIZE,
    LOG_APPEND_TIME_FLAG,
    MAGIC_V2,
    RecordBatchHeader,
    check_batch,
    parse_header,
)
from ..proto.records.transaction_marker import read_marker
from ..proto.records.visibility import is_for_readers

if TYPE_CHECKING:
    from ..client.admin import Admin
    from ..client.produce.delivery_future import DeliveryFuture
    from ..client.producer import Producer

_MAGIC_AT: Final = 16
_SEGMENT_OFFSETS_MAX: Final = 2**31
_RECORDS_IN_FLIGHT_MAX: Final = 10_000


@dataclass(slots=True)
class ExportCounts:
    """What an export has met so far."""

    records: int = 0
    uncommitted_records: int = 0  # left out: their transaction was aborted, or has no marker here
    damaged_bytes: int = 0  # left out: they are not an intact batch


def name_of(entry: SetAsideInfo) -> str:
    """Returns what users call an entry: its broker and the beginning of its id, such as "2:5f3a9c0172de"."""
    return f"{entry.broker_id}:{entry.id[:12]}"


def find_set_aside(entries: Sequence[SetAsideInfo], name: str) -> SetAsideInfo:
    """Returns the entry with this name; see `name_of`.

    :raises ResourceNotFoundError: there is not exactly one
    """
    matching = [entry for entry in entries if name in (name_of(entry), f"{entry.broker_id}:{entry.id}")]
    if len(matching) != 1:
        raise ResourceNotFoundError(
            f"no running broker has set records aside under the name {name!r}. To see the names: klamm set-aside list"
        )
    return matching[0]


def set_aside_records(
    admin: Admin, entry: SetAsideInfo, counts: ExportCounts, *, read_committed: bool = False
) -> Iterator[ConsumerRecord]:
    """Yields the records of an entry in their order, and skips damage. `counts` is kept up to date.

    :raises KafkaError: the broker could not be asked
    """
    from ..proto.records.codec import decode_errors, read_batch  # here, because the codec takes long to import

    undecodable: tuple[type[Exception], ...] = (CorruptRecordError, *decode_errors())
    uncommitted = _uncommitted_batches(admin, entry) if read_committed else set()
    for header, batch in _batches(admin, entry, counts):
        if not is_for_readers(header):
            continue
        if header.base_offset in uncommitted:
            counts.uncommitted_records += header.record_count
            continue
        try:
            decoded = list(read_batch(batch))
        except undecodable:
            counts.damaged_bytes += len(batch)
            continue
        for record in decoded:
            if record.offset >= entry.first_offset and (entry.end_offset is None or record.offset < entry.end_offset):
                counts.records += 1
                key = record.key
                value = record.value
                headers = list(record.headers)
                yield ConsumerRecord(
                    topic=entry.topic,
                    partition=entry.partition,
                    leader_epoch=header.partition_leader_epoch,
                    offset=record.offset,
                    timestamp=record.timestamp,
                    timestamp_type=1 if header.attributes & LOG_APPEND_TIME_FLAG else 0,
                    key=key,
                    value=value,
                    headers=headers,
                    checksum=None,
                    serialized_key_size=-1 if key is None else len(key),
                    serialized_value_size=-1 if value is None else len(value),
                    serialized_header_size=headers_size(headers) if headers else -1,
                )


def copy_to_topic(admin: Admin, producer: Producer, entry: SetAsideInfo, topic: str) -> ExportCounts:
    """Appends the records of an entry to a topic, with their keys, headers and times, except those of transactions
    that were not committed. They go to the partition with their own number, or to the only one.

    :raises KafkaError: the topic has no such partition, or a record was not written
    """
    count = len(admin.describe_topics([topic])[0].partitions)
    if 1 < count <= entry.partition:
        raise KafkaError(f"topic {topic!r} has no partition {entry.partition}; name one that has, or has only one")
    counts = ExportCounts()
    sent: list[DeliveryFuture] = []

    def wait() -> None:
        with suppress(KafkaError):  # the futures have the errors
            producer.flush()
        while sent:
            sent.pop().get()

    for record in set_aside_records(admin, entry, counts, read_committed=True):
        time_ms = record.timestamp if record.timestamp >= 0 else None
        sent.append(producer.send(topic, record.value, record.key, record.headers, entry.partition % count, time_ms))
        if len(sent) >= _RECORDS_IN_FLIGHT_MAX:
            wait()
    wait()
    return counts


def _uncommitted_batches(admin: Admin, entry: SetAsideInfo) -> set[int]:
    """Returns the base offsets of the batches of transactions whose commit marker is not among the records."""
    undecided: dict[int, list[int]] = {}
    aborted: set[int] = set()
    for header, batch in _batches(admin, entry, ExportCounts()):
        if header.is_control:
            marker = read_marker(batch, header)
            if marker is not None:
                ended = undecided.pop(header.producer_id, [])
                aborted.update(() if marker.commits else ended)
        elif header.is_transactional:
            undecided.setdefault(header.producer_id, []).append(header.base_offset)
    return aborted.union(*undecided.values())


def _batches(admin: Admin, entry: SetAsideInfo, counts: ExportCounts) -> Iterator[tuple[RecordBatchHeader, bytes]]:
    segment: int | None = 0
    while segment is not None:
        first = admin.read_set_aside(entry, segment, 0)
        base = first.segment

        def read(position: int, base: int = base) -> bytes:
            return admin.read_set_aside(entry, base, position).data

        yield from _intact_batches(first.data, read, base, counts)
        segment = first.next_segment


def _intact_batches(
    data: bytes, read: Callable[[int], bytes], base_offset: int, counts: ExportCounts
) -> Iterator[tuple[RecordBatchHeader, bytes]]:
    """Yields the batches of one segment file that pass their checks. `data` is its beginning; `read` gets more."""
    at = 0
    position = len(data)
    is_at_end = not data
    while at < len(data) or not is_at_end:
        header = parse_header(data, at) if len(data) - at >= HEADER_SIZE else None
        may_be_batch = header is None or _is_plausible(header, base_offset)
        if may_be_batch and not is_at_end and (header is None or at + header.size_bytes > len(data)):
            more = _read_at_least(read, position, 1 if header is None else at + header.size_bytes - len(data))
            data = data[at:] + more
            at = 0
            position = position + len(more)
            is_at_end = not more
        elif may_be_batch and header is not None and _is_complete(data, at):
            yield header, data[at : at + header.size_bytes]
            at += header.size_bytes
        else:
            magic = data.find(MAGIC_V2, at + _MAGIC_AT + 1)
            skipped = max(1, (len(data) if magic < 0 else magic) - _MAGIC_AT - at)
            counts.damaged_bytes += skipped
            at += skipped


def _read_at_least(read: Callable[[int], bytes], position: int, size_bytes: int) -> bytearray:
    """Reads at least this many bytes, or fewer at the end of the file."""
    data = bytearray()
    while len(data) < size_bytes and (more := read(position + len(data))):
        data += more
    return data


def _is_plausible(header: RecordBatchHeader, base_offset: int) -> bool:
    return (
        header.magic == MAGIC_V2
        and HEADER_SIZE <= header.size_bytes <= RECORD_BATCH_BYTES_MAX
        and 0 <= header.base_offset - base_offset < _SEGMENT_OFFSETS_MAX
    )


def _is_complete(data: bytes, position: int) -> bool:
    try:
        check_batch(data, position)
    except KafkaError:
        return False
    return True
