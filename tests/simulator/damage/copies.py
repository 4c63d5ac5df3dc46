"""Which records were committed, and which disks have intact copies of them.

This is the simulator's own bookkeeping: it reads the bytes on the disks, and believes no index, checkpoint or report of
a broker. A batch is intact if its CRC is right and a leader has appended its records at these offsets in this epoch.
"""

import re
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from klamm.proto.errors import KafkaError
from klamm.proto.identifiers import TopicIdPartition
from klamm.proto.records.batch import HEADER_SIZE, RecordBatchHeader, check_batch, parse_header
from klamm.proto.records.codec import read_batch
from klamm.proto.records.transaction_marker import read_marker

BROKER_FOLDER: Final = "/simulated/broker"
_MAGIC_POSITION: Final = 16


class Record(NamedTuple):
    """One record, or the marker that ends a transaction."""

    offset: int
    leader_epoch: int
    key: bytes | None
    value: bytes | None
    producer_id: int  # -1: outside of transactions
    commits: bool | None = None  # None: it is no marker

    @property
    def only_deletes(self) -> bool:
        """True for tombstones and markers, which matter only as long as the records before them exist."""
        return self.value is None

    def __str__(self) -> str:
        what = f"record of {self.key!r}" if self.value is not None else f"tombstone of {self.key!r}"
        return f"the {what if self.commits is None else 'marker'} at offset {self.offset} of epoch {self.leader_epoch}"


class Scan(NamedTuple):
    """What is in one file."""

    batches: tuple[tuple[RecordBatchHeader, bytes], ...]  # the intact ones
    records: frozenset[Record]
    garbage_before: tuple[int | None, ...]  # for each stretch of other bytes, the next offset; None: the file ends


class PartitionRecords:
    """All records that any leader of one partition has appended, and what became of them."""

    def __init__(self) -> None:
        self.is_compacted = False
        self.appended: set[Record] = set()
        self.batches: dict[tuple[int, int], bytes] = {}  # by base offset and leader epoch
        self.deleted_below = 0  # by DeleteRecords, or by retention that was due
        self.committed: dict[Record, None] = {}  # in the order of their commit
        self.at: dict[int, Record] = {}
        self.is_forked = False
        """True if two leaders have committed different records at one offset."""
        self.yielded: set[Record] = set()
        """Committed records that a late replica has set aside, because nothing told them from uncommitted ones."""
        self.aborted: set[Record] = set()
        self.undecided: dict[int, list[Record]] = {}  # by producer id
        self.ends: dict[Record, list[Record]] = {}
        """For each tombstone and marker, the records that would be served wrongly without it."""
        self._superseded: set[Record] = set()
        self._by_key: dict[bytes | None, list[Record]] = {}
        self._parsed: dict[bytes, tuple[Record, ...]] = {}
        self._scans: dict[bytes, Scan] = {}

    def commit(self, record: Record) -> None:
        """A leader's high watermark has passed this record."""
        if record in self.committed:
            return
        self.committed[record] = None
        self.is_forked |= self.at.setdefault(record.offset, record) != record
        if record.commits is not None:
            ended = self.ends[record] = self.undecided.pop(record.producer_id, [])
            for each in ended:
                if record.commits:
                    self._counts(each)
                else:
                    self.aborted.add(each)
        elif record.producer_id >= 0:
            self.undecided.setdefault(record.producer_id, []).append(record)
        else:
            self._counts(record)

    def _counts(self, record: Record) -> None:
        same_key = self._by_key.setdefault(record.key, [])
        same_key.append(record)
        same_key.sort(key=lambda each: (each.leader_epoch, each.offset))
        self._superseded.update(same_key[-3:-1] if same_key[-1] is record else (record,))
        if record.value is None:
            self.ends[record] = [each for each in same_key if each.offset < record.offset and each.value is not None]

    def keep_only(self, kept: Iterable[Record]) -> None:
        """An unclean election has given up the other committed records."""
        kept = list(kept)
        self.committed, self.at, self.undecided, self.ends, self._by_key = {}, {}, {}, {}, {}
        self.aborted, self._superseded, self.is_forked = set(), set(), False
        for record in kept:
            self.commit(record)

    def is_needed(self, record: Record, held: Container[Record] = ()) -> bool:
        """False if retention or compaction may remove a record from a log that holds the records in `held`."""
        if record.offset < self.deleted_below:
            return False
        if not self.is_compacted:
            return True
        if record in self._superseded or record in self.aborted or self._is_replaced_by_decided(record):
            return False
        if record in self.ends:
            return any(each in held for each in self.ends[record])
        return record.commits is not None or record.key is not None

    def _is_replaced_by_decided(self, record: Record) -> bool:
        """True if a later record of its key is in a transaction whose commit marker is not committed yet. After a
        restart, a replica counts that as stable, and rightly: the coordinator's decision cannot change."""
        for later in (each for records in self.undecided.values() for each in records):
            if later.key == record.key and later.offset > record.offset:
                markers = (each for each in self.appended if each.commits is not None and each.offset > later.offset)
                own = [each for each in markers if each.producer_id == later.producer_id]
                if own and min(own, key=lambda each: (each.offset, each.leader_epoch)).commits:
                    return True
        return False

    def records_in(self, batch: bytes) -> tuple[Record, ...]:
        """The records of a batch whose CRC is right."""
        found = self._parsed.get(batch)
        if found is None:
            found = self._parsed[batch] = tuple(_records_in(batch))
        return found

    def scan(self, content: bytes) -> Scan:
        """Finds all intact batches in a file, also those behind damage."""
        found = self._scans.get(content)
        if found is None:
            found = self._scans[content] = self._scan(content)
        return found

    def accounted_for(self, files: Mapping[str, bytes], name: str) -> set[int]:
        """The committed offsets for which a broker's segments have an intact batch, or show a gap of compaction."""
        offsets: set[int] = set()
        for path in segments_of(files, name):
            scan, after = self.scan(files[path]), int(path[-24:-4])
            for header, batch in scan.batches:
                if all(each in self.committed for each in self.records_in(batch)):
                    first = header.base_offset if header.base_offset in scan.garbage_before else after
                    offsets.update(range(first, min(header.next_offset, max(self.at, default=-1) + 1)))
                after = header.next_offset
        return offsets

    def _scan(self, content: bytes) -> Scan:
        batches: list[tuple[RecordBatchHeader, bytes]] = []
        records: list[Record] = []
        garbage_before: list[int | None] = []
        position = intact_to = 0
        while position + HEADER_SIZE <= len(content):
            header = self._intact_at(content, position)
            if header is None:
                position += 1
                continue
            if position > intact_to:
                garbage_before.append(header.base_offset)
            batch = content[position : position + header.size_bytes]
            batches.append((header, batch))
            records += self.records_in(batch)
            position = intact_to = position + header.size_bytes
        if intact_to < len(content):
            garbage_before.append(None)
        return Scan(tuple(batches), frozenset(records), tuple(garbage_before))

    def _intact_at(self, content: bytes, position: int) -> RecordBatchHeader | None:
        if content[position + _MAGIC_POSITION] != 2:
            return None
        try:
            header = check_batch(content, position)
        except KafkaError:
            return None
        records = self.records_in(content[position : position + header.size_bytes])
        return header if self.appended.issuperset(records) else None


def _records_in(batch: bytes) -> Iterator[Record]:
    header = parse_header(batch)
    epoch, producer_id = header.partition_leader_epoch, header.producer_id if header.is_transactional else -1
    if header.is_control:
        if (marker := read_marker(batch, header)) is not None:
            yield Record(header.base_offset, epoch, None, None, producer_id, marker.commits)
    elif header.record_count:
        for each in read_batch(batch):
            yield Record(each.offset, epoch, each.key, each.value, producer_id)


class Copies:
    """The records of all partitions. It notes nothing unless `is_kept` is set."""

    def __init__(self) -> None:
        self.is_kept = False
        self._partitions: dict[TopicIdPartition, PartitionRecords] = {}

    def of(self, partition: TopicIdPartition) -> PartitionRecords:
        found = self._partitions.get(partition)
        if found is None:
            found = self._partitions[partition] = PartitionRecords()
        return found

    def appended(self, partition: TopicIdPartition, batch: bytes) -> None:
        """A leader has appended this batch."""
        if self.is_kept:
            known, header = self.of(partition), parse_header(batch)
            known.batches[header.base_offset, header.partition_leader_epoch] = batch
            known.appended.update(known.records_in(batch))

    def in_files(self, partition: TopicIdPartition, contents: Iterable[bytes]) -> set[Record]:
        """The records of which these files have intact copies."""
        return set().union(*(self.of(partition).scan(content).records for content in contents))


def segments_of(files: Mapping[str, object], name: str) -> list[str]:
    """The paths of the segments in the folder of a partition, in order."""
    folder = f"{BROKER_FOLDER}/{name}/"
    return sorted(path for path in files if path.startswith(folder) and is_segment(path))


def is_segment(path: str) -> bool:
    """True for a segment of a log that is in use."""
    return _SEGMENT.fullmatch(path) is not None


def partition_named_by(path: str) -> str | None:
    """The partition to which a file or folder of a broker belongs, even if it was set aside."""
    found = _PARTITION.search(path)
    return None if found is None else found[1]


_SEGMENT: Final = re.compile(rf"{BROKER_FOLDER}/\w+-\d+/\d{{20}}\.log")
_PARTITION: Final = re.compile(r"/(\w+-\d+)(?=[/.]|$)")
