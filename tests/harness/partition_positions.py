"""Reads batches through the SDK's `PartitionPosition`, without a consumer."""

from typing import Any

from klamm.client.consume.batch_readers import CodecReader
from klamm.client.consume.positions import PartitionPosition
from klamm.proto.errors import CorruptRecordError
from klamm.proto.identifiers import TopicPartition


def at(offset: int) -> PartitionPosition:
    """Returns a position at this offset."""
    position = PartitionPosition(TopicPartition("orders", 0), reset=None)
    position.seek(offset)
    return position


def taken(position: PartitionPosition, most: int = 100) -> list[int]:
    """Takes records from the position, and returns their offsets."""
    return [record.offset for record in position.take(most, CodecReader(), check_crc=True)]


def read(reader: Any, data: bytes, first: int = 0) -> tuple[list[Any], bool]:
    """Returns the records, and whether an error has followed them."""
    position, found = PartitionPosition(TopicPartition("orders", 3), reset=None), []
    position.seek(first)
    position.add(data)
    try:
        while records := position.take(2, reader, check_crc=True):
            found += records
    except CorruptRecordError:
        return found, True
    return found, False
