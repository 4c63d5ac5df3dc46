"""The names and the format of the objects that hold a partition's records. Pure.

    CLUSTER/logs/TOPIC_ID/PARTITION/BASE_OFFSET-END_OFFSET-GENERATION-RANDOM

An object is a row of blocks, then an `ObjectFooter`, then the footer's length and CRC-32C (`bucket.proto`). The list of
a partition's objects has the place and the checksum of each block, so a read needs a single ranged get. That checksum
also covers offsets and epochs, which the CRC of a batch does not.

The random part makes each attempt a new object: a put without an answer may have happened.
"""

import re
import struct
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Final, NamedTuple

from crc32c import crc32c

from ...proto.bucket_pb2 import BlockAborts, ObjectFooter, RemoteObject
from ...proto.identifiers import TopicId, TopicIdPartition
from ...proto.records.batch import Buffer, batches
from ..log.producers.open_transactions import AbortMarker
from .store import DamagedObjectError

LOGS: Final = "logs/"
BLOCK_BYTES: Final = 4 << 20
OBJECT_BYTES: Final = 32 << 20
BLOCKS_MAX: Final = 16
"""In one object. The controllers keep the entries of two objects, which must stay small."""
EARLIER_MIN: Final = 16
EARLIER_MAX: Final = 256
"""How many earlier objects a footer names. More make a long list quicker to load, but would dwarf a small object."""
_BYTES_PER_EARLIER: Final = 1 << 10
"""Between these limits, a footer names one earlier object for this many bytes of its own blocks."""
TRAILER: Final = struct.Struct(">II")
_KEY: Final = re.compile(
    rf"[^/]+/{LOGS}(?P<topic_id>[0-9a-f]{{32}})/(?P<partition>\d+)/"
    r"(?P<base_offset>\d+)-(?P<end_offset>\d+)-(?P<generation>\d+)-[0-9a-f]+"
)


class Name(NamedTuple):
    """What the key of an object says. `generation` is that of the record which was meant to list it."""

    partition: TopicIdPartition
    base_offset: int
    end_offset: int
    generation: int

    def key(self, prefix: str, random_part: bytes) -> str:
        offsets = f"{self.base_offset:020}-{self.end_offset:020}"
        return f"{folder_of(prefix, self.partition)}{offsets}-{self.generation}-{random_part.hex()}"

    @classmethod
    def of(cls, key: str) -> Name | None:
        """Parses a key. Returns None if it has another form."""
        if (match := _KEY.fullmatch(key)) is None:
            return None
        return cls(
            partition=TopicIdPartition(TopicId(match["topic_id"]), int(match["partition"])),
            base_offset=int(match["base_offset"]),
            end_offset=int(match["end_offset"]),
            generation=int(match["generation"]),
        )


def cluster_of(key: str) -> str:
    """Returns the id of the cluster below whose prefix a key is."""
    return key.partition("/")[0]


def folder_of(prefix: str, partition: TopicIdPartition) -> str:
    """Returns what the keys of a partition's objects begin with."""
    return f"{prefix}{LOGS}{partition.topic_id.hex}/{partition.partition}/"


class Block(NamedTuple):
    """A `RemoteBlock` with its place. Its first batch may begin before `base_offset`, or after it."""

    key: str
    position: int
    base_offset: int
    end_offset: int
    records_bytes: int
    size_bytes: int
    crc: int
    max_timestamp: int
    leader_epoch: int

    def check(self, data: Buffer) -> None:
        """Checks the bytes that were downloaded for this block.

        :raises DamagedObjectError: these are not its bytes.
        """
        if len(data) != self.size_bytes or crc32c(data) != self.crc:
            flaw = "is truncated" if len(data) < self.size_bytes else "fails its checksum"
            raise DamagedObjectError(f"{self.key} {flaw} at offsets {self.base_offset} to {self.end_offset - 1}")


def blocks_of(entry: RemoteObject) -> Iterator[Block]:
    position = 0
    offset = entry.base_offset
    for block in entry.blocks:
        yield Block(
            key=entry.key,
            position=position,
            base_offset=offset,
            end_offset=block.end_offset,
            records_bytes=block.records_bytes,
            size_bytes=block.size_bytes,
            crc=block.crc,
            max_timestamp=block.max_timestamp,
            leader_epoch=block.leader_epoch,
        )
        position += block.size_bytes
        offset = block.end_offset


def end_of(entry: RemoteObject) -> int:
    return entry.blocks[-1].end_offset


def records_bytes_of(entry: RemoteObject) -> int:
    return sum(block.records_bytes for block in entry.blocks)


def decode_footer(key: str, data: Buffer) -> ObjectFooter:
    """Decodes the footer of an object. `data` is the end of an object, with all of its footer.

    :raises DamagedObjectError: it fails its checksum.
    """
    trailer = bytes(data[-TRAILER.size :]).rjust(TRAILER.size, b"\0")  # the object may be truncated
    length, crc = TRAILER.unpack(trailer)
    body = bytes(data[-TRAILER.size - length : -TRAILER.size])
    if body and len(body) == length and crc32c(body) == crc:
        footer = ObjectFooter.FromString(body)
        if footer.entry.key == key:
            return footer
    raise DamagedObjectError(f"the footer of {key} is damaged")


class _Abort(NamedTuple):
    """An entry of `BlockAborts`. Entries sort in the order in which a block stores them."""

    first_offset: int
    producer_id: int
    marker_offset: int


def _aborts_of(block: Block, data: Buffer) -> Iterator[_Abort]:
    aborts = BlockAborts.FromString(bytes(data[block.records_bytes :]))
    return map(_Abort, aborts.first_offsets, aborts.producer_ids, aborts.marker_offsets, strict=True)


class ObjectWriter:
    """Builds one object. Add batches to `data`, and end each block."""

    def __init__(self, base_offset: int, now_ms: int) -> None:
        self.data = bytearray()
        self.entry = RemoteObject(base_offset=base_offset, created_ms=now_ms)
        self.end_offset = base_offset  # of the blocks that were ended
        self._position = 0

    @property
    def open_bytes(self) -> int:
        """The size of the block that is not ended yet."""
        return len(self.data) - self._position

    @property
    def is_full(self) -> bool:
        return self._position >= OBJECT_BYTES or len(self.entry.blocks) >= BLOCKS_MAX

    def end_block(self, end_offset: int, max_timestamp: int, leader_epoch: int, aborted: Iterable[AbortMarker]) -> None:
        transactions = [_Abort(marker.first_offset, marker.producer_id, marker.offset) for marker in aborted]
        self._end_block(end_offset, max_timestamp, leader_epoch, transactions)

    def add_blocks(self, blocks: Iterable[tuple[Block, Buffer]]) -> None:
        """Adds consecutive blocks of other objects, with their checked bytes. Those of one epoch become one block."""
        for leader_epoch, of_epoch in groupby(blocks, key=lambda pair: pair[0].leader_epoch):
            transactions: set[_Abort] = set()  # several blocks can name the same one
            max_timestamp = -1
            for block, data in of_epoch:
                self.data += data[: block.records_bytes]
                transactions.update(_aborts_of(block, data))
                max_timestamp = max(max_timestamp, block.max_timestamp)
            self._end_block(block.end_offset, max_timestamp, leader_epoch, sorted(transactions))

    def add_front(self, block: Block, data: Buffer, below: int) -> None:
        """Adds the batches of another object's block that begin below an offset. `data` are its checked bytes."""
        end_offset = min(below, block.end_offset)
        max_timestamp = -1
        for position, header in batches(data[: block.records_bytes]):
            if header.base_offset >= below:
                break
            self.data += data[position : position + header.size_bytes]
            end_offset = max(end_offset, header.next_offset)
            max_timestamp = max(max_timestamp, header.newest_timestamp)
        if self.open_bytes:
            begun = [abort for abort in _aborts_of(block, data) if abort.first_offset < end_offset]
            self._end_block(end_offset, max_timestamp, block.leader_epoch, begun)

    def _end_block(self, end_offset: int, max_timestamp: int, leader_epoch: int, aborted: Iterable[_Abort]) -> None:
        records_bytes = self.open_bytes
        aborts = BlockAborts()
        for transaction in aborted:
            aborts.producer_ids.append(transaction.producer_id)
            aborts.first_offsets.append(transaction.first_offset)
            aborts.marker_offsets.append(transaction.marker_offset)
        self.data += aborts.SerializeToString()
        with memoryview(self.data) as view:
            crc = crc32c(view[self._position :])
        self.entry.blocks.add(
            end_offset=end_offset,
            records_bytes=records_bytes,
            size_bytes=self.open_bytes,
            crc=crc,
            max_timestamp=max_timestamp,
            leader_epoch=leader_epoch,
        )
        self._position = len(self.data)
        self.end_offset = end_offset

    def finish(self, key: str, earlier: list[RemoteObject], footer: ObjectFooter) -> None:
        """Adds the footer, which names this object and those before it. `data` and `entry` are then complete."""
        self.entry.key = key
        footer.entry.CopyFrom(self.entry)
        earlier_count = min(max(EARLIER_MIN, len(self.data) // _BYTES_PER_EARLIER), EARLIER_MAX)
        footer.earlier.extend(earlier[-earlier_count:])
        body = footer.SerializeToString()
        self.data += body + TRAILER.pack(len(body), crc32c(body))
        self.entry.size_bytes = len(self.data)
