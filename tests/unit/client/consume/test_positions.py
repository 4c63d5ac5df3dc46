"""A consumer's position in one partition: buffered records, reading ahead, seeks, resets and pauses."""

import pytest
from harness.partition_positions import at, taken
from klamm.broker.delays.ladder import batch_of, body_of
from klamm.client.consume.positions import PartitionPosition
from klamm.client.structs import EARLIEST, LATEST
from klamm.proto.errors import CorruptRecordError, OffsetOutOfRangeError
from klamm.proto.identifiers import TopicPartition
from klamm.proto.records.batch import RETRY_FLAG, set_offset_and_epoch
from klamm.proto.records.codec import build_batch, new_builder


def batch(base: int, count: int, epoch: int = 0) -> bytes:
    builder = new_builder(1 << 16)
    for number in range(count):
        builder.append(number, 1, None, b"%d" % (base + number), [])
    data = build_batch(builder, 0)
    set_offset_and_epoch(data, base, epoch)
    return bytes(data)


def retries(base: int, count: int) -> bytes:
    data = bytearray(batch_of([body_of(0, None, b"job", [])] * count, 1, RETRY_FLAG))
    set_offset_and_epoch(data, base, 0)
    return bytes(data)


def test_a_batch_that_begins_below_the_position_is_sliced() -> None:
    position = at(7)
    position.add(batch(5, 5) + batch(10, 2))
    assert taken(position) == [7, 8, 9, 10, 11]
    assert (position.position, position.fetch_offset) == (12, 12)


def test_taking_stops_and_goes_on_within_a_batch() -> None:
    position = at(0)
    position.add(batch(0, 10))
    assert [taken(position, 4), position.position, taken(position, 4), taken(position, 4)] == [
        [0, 1, 2, 3],
        4,
        [4, 5, 6, 7],
        [8, 9],
    ]


def test_reads_ahead_by_one_chunk_and_no_more() -> None:
    position = at(0)
    assert position.wants_data
    position.add(batch(0, 2))
    assert position.wants_data and position.has_data
    position.add(batch(2, 2))
    assert not position.wants_data
    assert taken(position) == [0, 1, 2, 3]
    assert position.wants_data and not position.has_data


def test_a_seek_drops_what_is_buffered_and_marks_answers_under_way_as_late() -> None:
    position = at(0)
    position.add(batch(0, 10))
    assert taken(position, 3) == [0, 1, 2]
    generation = position.generation
    position.fetching = 1
    position.seek(50)
    assert (position.generation > generation, position.fetching, taken(position)) == (True, None, [])
    assert (position.position, position.fetch_offset) == (50, 50)


def test_what_is_buffered_comes_before_a_reset() -> None:
    position = at(0)
    position.add(batch(0, 2))
    position.out_of_range(EARLIEST)
    assert not position.wants_data
    position.reset_to(90)
    position.add(batch(90, 1))
    assert taken(position) == [0, 1, 90]


def test_what_is_buffered_comes_before_an_error() -> None:
    position = at(0)
    position.add(batch(0, 2))
    position.error = OffsetOutOfRangeError()
    assert taken(position) == [0, 1]
    assert position.has_data
    with pytest.raises(OffsetOutOfRangeError):
        taken(position)
    assert not position.has_data


def test_offsets_may_be_missing() -> None:
    position = at(3)
    position.add(batch(20, 2) + batch(40, 1))
    assert taken(position) == [20, 21, 40]


def test_kip_320_the_epoch_of_the_last_batch_goes_with_the_next_fetch() -> None:
    position = at(0)
    assert position.last_fetched_epoch is None
    position.add(batch(0, 2, epoch=3) + batch(2, 2, epoch=5))
    assert position.last_fetched_epoch == 5
    assert taken(position) == [0, 1, 2, 3]
    position.truncated_to(2, 3)
    assert (position.position, position.fetch_offset, position.last_fetched_epoch) == (2, 2, 3)
    position.seek(0)
    assert position.last_fetched_epoch is None


def test_a_damaged_batch_keeps_its_place() -> None:
    position = at(0)
    damaged = bytearray(batch(2, 2))
    damaged[-2] ^= 1
    position.add(batch(0, 2) + bytes(damaged))
    assert taken(position) == [0, 1]
    with pytest.raises(CorruptRecordError, match="orders-0 at offset 2 is damaged"):
        taken(position)
    assert (position.position, position.fetch_offset) == (2, 2)


def test_a_paused_partition_gives_and_wants_nothing() -> None:
    position = at(0)
    position.add(batch(0, 2))
    position.paused = True
    assert not position.has_data and not position.wants_data


def test_after_a_reset_the_last_fetched_epoch_is_no_longer_sent() -> None:
    position = at(100)
    position.position_epoch = position.last_fetched_epoch = 0  # as after a committed offset
    position.out_of_range(LATEST)
    position.reset_to(1000)
    assert (position.position, position.position_epoch) == (1000, None)


def test_a_reset_that_comes_while_there_is_something_to_read_takes_effect_after_it() -> None:
    position = at(0)
    position.add(batch(0, 3))
    position.out_of_range(LATEST)
    position.reset_to(90)
    assert taken(position, 2) == [0, 1]
    assert position.position == 2
    assert taken(position) == [2]
    assert (position.position, position.position_epoch) == (90, None)


@pytest.mark.parametrize(("with_retries", "expected"), [(False, [0, 3]), (True, [0, 1, 2, 3, 4])])
def test_the_retries_of_a_queue_are_skipped_unless_a_tool_asks_for_them(with_retries, expected) -> None:
    position = PartitionPosition(TopicPartition("jobs", 0), reset=None, with_retries=with_retries)
    position.seek(0)
    position.add(batch(0, 1) + retries(1, 2) + batch(3, 1) + retries(4, 1))
    assert (taken(position), position.position) == (expected, 5)
