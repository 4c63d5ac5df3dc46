"""What the consumer's reader does with damaged and large batches."""

import pytest
from harness.partition_positions import read
from harness.strange_batches import batch, record
from klamm.client.consume.batch_readers import CodecReader
from klamm.client.consume.positions import PartitionPosition
from klamm.proto.identifiers import TopicPartition
from klamm.proto.records.codec import compress


@pytest.mark.parametrize(
    "damaged",
    [
        record(1, header_count=9),
        record(1, header_count=-1),
        record(1, headers=[(None, b"")]),
        record(1, longer_by=9),
        b"\x20\0\0\2\x7e",  # a key that is longer than the batch
        b"\x80" * 20,
        b"",
    ],
)
def test_the_records_before_the_damage_are_returned(damaged: bytes) -> None:
    found, failed = read(CodecReader(), batch(record(0) + damaged, 2))
    assert failed and [each.offset for each in found] == [0]


def test_a_poll_ends_when_it_has_enough_bytes() -> None:
    position = PartitionPosition(TopicPartition("orders", 0), reset=None)
    position.seek(0)
    data = batch(compress(record(0) + record(1), 3), 2, attributes=3)
    position.add(data + (2).to_bytes(8) + data[8:])
    assert [len(position.take(9, CodecReader(1), check_crc=True)) for _ in range(3)] == [2, 2, 0]
