"""What the consumer's reader does with damaged and large batches."""

import copy
import pickle

import pytest
from harness.partition_positions import read
from harness.strange_batches import batch, record
from klamm.client import ConsumerRecord
from klamm.client.consume.batch_readers import CodecReader
from klamm.client.consume.positions import PartitionPosition
from klamm.proto.identifiers import TopicPartition
from klamm.proto.records.batch import LOG_APPEND_TIME_FLAG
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


def test_a_poll_can_ask_for_any_number_of_records() -> None:
    position = PartitionPosition(TopicPartition("orders", 0), reset=None)
    position.seek(0)
    position.add(batch(record(0) + record(1), 2))
    assert len(position.take(2**64, CodecReader(), check_crc=True)) == 2


def fetched(attributes: int = 0) -> list[ConsumerRecord]:
    records = record(0, time=5, headers=[(b"trace", b"a1"), (b"none", None)]) + record(1, key=None, value=None)
    return read(CodecReader(), batch(records, 2, now_ms=1000, newest=9, attributes=attributes))[0]


def test_a_fetched_record_has_all_fields() -> None:
    headers = [("trace", b"a1"), ("none", None)]
    assert fetched() == [
        ConsumerRecord("orders", 3, 0, 0, 1005, 0, b"k", b"value", headers, None, 1, 5, 11),
        ConsumerRecord("orders", 3, 0, 1, 1000, 0, None, None, [], None, -1, -1, -1),
    ]
    assert [(stamped.timestamp, stamped.timestamp_type) for stamped in fetched(LOG_APPEND_TIME_FLAG)] == [(1009, 1)] * 2


@pytest.mark.parametrize("place", [0, 1])
def test_a_fetched_record_can_be_pickled_and_copied(place: int) -> None:
    original = fetched()[place]
    unpickled = pickle.loads(pickle.dumps(original))  # noqa: S301
    assert unpickled == copy.copy(original) == copy.deepcopy(original) == original._copy() == original
    assert type(unpickled) is ConsumerRecord and repr(unpickled) == repr(original)


def test_a_change_of_the_headers_reaches_no_other_record_and_no_size() -> None:
    for original, expected in zip(fetched(), fetched(), strict=True):
        original._copy().headers.append(("more", b"x"))
        assert original == expected
        original.headers.append(("more", b"x"))
        assert original.serialized_header_size == expected.serialized_header_size
