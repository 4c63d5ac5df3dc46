"""Compaction of one batch: which records and tombstones are removed, and what stays of the batch."""

import sys
import tracemalloc
from collections.abc import Sequence
from dataclasses import replace
from hashlib import blake2b
from itertools import takewhile
from random import Random
from unittest.mock import Mock

import pytest
from harness.keyed_logs import Pair, keyed_batch
from hypothesis import given
from hypothesis import strategies as st
from klamm.broker.log.upkeep.compaction.batch_filter import (
    Cleaned,
    CleaningRules,
    TombstonesDue,
    filter_batch,
    map_batch,
)
from klamm.broker.log.upkeep.compaction.offset_map import BYTES_PER_KEY, OffsetMap
from klamm.proto.errors import CorruptRecordError
from klamm.proto.records.batch import (
    COMPRESSION_NAMES,
    CONTROL_FLAG,
    DELETE_HORIZON_FLAG,
    RecordBatchHeader,
    check_batch,
    empty_batch,
    parse_header,
    set_log_append_time,
)
from klamm.proto.records.codec import read_batch

NOW_MS = 50_000
RETENTION_MS = 1_000
LONG = b"a key that is longer than its hash"
CODECS = pytest.mark.parametrize("compression", range(5), ids=COMPRESSION_NAMES)


def rules(
    latest: dict[bytes, int],
    end_offset: int = 1_000,
    *,
    now_ms: int = NOW_MS,
    producers: frozenset[int] = frozenset(),
    earlier: Sequence[tuple[bytes, int]] = (),
) -> CleaningRules:
    """Each key is in the map with its latest offset, and with those of `earlier`. The map begins at the lowest."""
    records = sorted([*earlier, *latest.items()], key=lambda record: record[1])
    offsets = OffsetMap(records[0][1] if records else 0, 1 << 20)
    for key, offset in records:
        assert offsets.put(key, offset)
    offsets.end_at(end_offset)
    return CleaningRules(offsets, now_ms, RETENTION_MS, producers, {}, lambda: None)


def cleaned(batch: bytes | bytearray, how: CleaningRules) -> Cleaned:
    return filter_batch(bytes(batch), check_batch(batch), how)


def content(data: bytes) -> list[tuple[int, int, bytes | None, bytes | None]]:
    return [(r.offset, r.timestamp, r.key, r.value) for r in read_batch(data)]


def kept_fields(header: RecordBatchHeader) -> tuple[int, ...]:
    return (
        header.base_offset,
        header.last_offset_delta,
        header.partition_leader_epoch,
        header.producer_id,
        header.producer_epoch,
        header.base_sequence,
        header.compression,
    )


PAIRS: list[Pair] = [(b"a", b"1"), (LONG, b"2"), (b"b", b"3"), (b"a", b"4" * 300), (b"c", b"")]


@CODECS
def test_records_with_a_later_one_go_and_the_rest_stays_as_it_was(compression: int) -> None:
    batch = keyed_batch(PAIRS, base_offset=20, leader_epoch=3, producer_id=9, sequence=7, compression=compression)
    before = content(bytes(batch))
    result = cleaned(batch, rules({b"a": 23, LONG: 500, b"b": 22, b"c": 24}))
    header = check_batch(result.data)
    assert content(result.data) == before[2:]
    assert kept_fields(header) == kept_fields(parse_header(batch))
    assert header.record_count == 3
    assert (header.base_timestamp, header.max_timestamp) == (1_000, 1_004)
    assert (result.records_read, result.records_kept, result.records_invalid) == (5, 3, 0)


@CODECS
def test_a_batch_that_loses_nothing_is_the_same_bytes(compression: int) -> None:
    batch = bytes(keyed_batch(PAIRS[1:], base_offset=20, compression=compression))
    assert filter_batch(batch, check_batch(batch), rules({})).data is batch


def test_what_lies_past_the_map_stays_record_by_record() -> None:
    batch = keyed_batch([(b"a", b"1")] * 3, base_offset=10)
    assert [each[0] for each in content(cleaned(batch, rules({b"a": 900}, 11)).data)] == [11, 12]
    assert cleaned(batch, rules({b"a": 900}, 10)).data == batch


def test_the_largest_timestamp_is_that_of_a_record_that_is_left() -> None:
    batch = keyed_batch([(b"a", b"1"), (b"b", b"2"), (b"a", b"3")])
    header = check_batch(cleaned(batch, rules({b"a": 5, b"b": 1}, earlier=[(b"a", 2)])).data)
    assert header.max_timestamp == 1_001
    set_log_append_time(batch, 7_777)
    assert check_batch(cleaned(batch, rules({b"a": 5, b"b": 1})).data).max_timestamp == 7_777


def test_records_without_a_key_go_and_are_counted() -> None:
    batch = keyed_batch([(None, b"1"), (b"b", b"2")])
    result = cleaned(batch, rules({b"b": 1}))
    assert [each[2] for each in content(result.data)] == [b"b"]
    assert result.records_invalid == 1


@pytest.mark.mutant("tombstones_go_at_once")
@CODECS
def test_a_tombstone_gets_a_horizon_and_goes_when_that_has_passed(compression: int) -> None:
    batch = keyed_batch([(b"a", None), (LONG, b"x" * 200), (b"b", None)], base_offset=5, compression=compression)
    latest = {b"a": 5, LONG: 6, b"b": 7}
    first = cleaned(batch, rules(latest)).data
    header = check_batch(first)
    assert header.attributes & DELETE_HORIZON_FLAG
    assert header.base_timestamp == NOW_MS + RETENTION_MS
    assert content(first) == content(bytes(batch))
    assert kept_fields(header) == kept_fields(parse_header(batch))
    # A later cleaning does not postpone it.
    assert cleaned(first, rules(latest, now_ms=NOW_MS + RETENTION_MS - 1)).data == first
    last = cleaned(first, rules(latest, now_ms=NOW_MS + RETENTION_MS)).data
    assert content(last) == content(bytes(batch))[1:2]
    assert check_batch(last).base_timestamp == NOW_MS + RETENTION_MS


@pytest.mark.rules("41")
def test_a_tombstone_stays_until_the_groups_have_passed_it() -> None:
    latest = {b"a": 5, b"b": 6, b"c": 8}
    batch = keyed_batch([(b"a", None), (b"b", None), (b"c", b"old")], base_offset=5)
    unasked = rules(latest, earlier=[(b"c", 7)])._replace(passed_below=None)
    first = cleaned(batch, unasked).data  # nothing is due, and older values do not wait
    assert content(first) == content(bytes(batch))[:2]
    due = unasked._replace(now_ms=NOW_MS + RETENTION_MS)
    with pytest.raises(TombstonesDue):
        cleaned(first, due)
    held = cleaned(first, due._replace(passed_below=6))
    assert held.is_withheld and content(held.data) == content(first)[1:]
    assert cleaned(held.data, due._replace(passed_below=7)).data == b""


def test_a_tombstone_past_the_map_gets_no_horizon_yet() -> None:
    batch = keyed_batch([(b"a", b"1"), (b"b", None)], base_offset=5)
    data = cleaned(batch, rules({b"a": 5}, 6)).data
    assert not parse_header(data).attributes & DELETE_HORIZON_FLAG


def test_a_batch_that_loses_all_goes_unless_a_producer_is_known_by_it() -> None:
    batch = keyed_batch([(b"a", b"1"), (b"a", b"2")], base_offset=5, producer_id=3, sequence=4, leader_epoch=2)
    assert cleaned(batch, rules({b"a": 9})).data == b""
    data = cleaned(batch, rules({b"a": 9}, producers=frozenset({6}))).data
    header = check_batch(data)
    assert (header.record_count, header.size_bytes, header.base_timestamp) == (0, 61, -1)
    assert kept_fields(header) == kept_fields(parse_header(batch))
    assert header.last_sequence == 5
    assert (header.max_timestamp, header.newest_timestamp) == (1_001, -1)
    # The empty batch stays while the producer is known, and is removed afterwards.
    assert cleaned(data, rules({b"a": 9}, producers=frozenset({6}))).data == data
    assert cleaned(data, rules({b"a": 9})).data == b""


def test_of_a_compressed_batch_with_a_horizon_an_empty_one_keeps_neither() -> None:
    batch = keyed_batch([(b"a", None)] * 20, compression=4)
    batch = bytearray(cleaned(batch, rules({b"a": 19})).data)
    header = parse_header(empty_batch(parse_header(batch)))
    assert (header.compression, header.attributes & DELETE_HORIZON_FLAG) == (0, 0)


def test_control_batches_stay() -> None:
    batch = bytearray(keyed_batch([(b"a", b"1")]))
    header = replace(parse_header(batch), attributes=CONTROL_FLAG)
    assert filter_batch(bytes(batch), header, rules({b"a": 9})).data == batch


@pytest.mark.parametrize(("position", "byte"), [(60, 4), (60, 2), (22, 4), (61, 0x70)])
def test_records_that_cannot_be_read_are_an_error(position: int, byte: int) -> None:
    batch = keyed_batch([(b"a", b"1")] * 3)
    batch[position] = byte
    with pytest.raises(CorruptRecordError):
        filter_batch(bytes(batch), parse_header(batch), rules({}))


def test_the_map_is_bounded_and_says_so() -> None:
    offsets = OffsetMap(0, 2 * BYTES_PER_KEY)
    assert offsets.put(b"a", 1) and offsets.put(LONG, 2) and offsets.put(b"a", 3)
    assert not offsets.put(b"b", 4)
    assert len(offsets) == 2
    assert offsets.put(b"a", 10**6)
    assert not offsets.put(b"a", 10**6 + 1)  # it would need another page of bits
    offsets.end_at(10**6 + 1)
    assert offsets.is_replaced(b"a", 3) and not offsets.is_replaced(b"a", 10**6)


@pytest.mark.parametrize("keys_before", [1, 50])
def test_the_map_ends_before_an_offset_that_is_too_far_to_pack(keys_before: int) -> None:
    offsets = OffsetMap(0, 200 * BYTES_PER_KEY)
    assert all(offsets.put(b"%d" % number, 10**12 + number) for number in range(keys_before))
    taken = list(takewhile(lambda number: offsets.put(b"far %d" % number, 10**15 + number), range(100)))
    assert len(offsets) == keys_before + len(taken) < keys_before + 100
    assert all(offsets.is_replaced(b"%d" % number, -1) for number in range(keys_before))


def test_a_map_that_packs_its_keys_loses_none() -> None:
    random = Random(1)
    keys = [b"%d" % number * random.choice([1, 9, 40]) for number in range(600)]
    records = [(random.choice(keys), 7 * number) for number in range(3_000)]
    start = records[1_000][1]
    offsets = OffsetMap(start, 800 * BYTES_PER_KEY)
    assert all(offsets.put(key, offset) for key, offset in records[1_000:])
    offsets.end_at(records[-1][1] + 1)
    latest = dict(records[1_000:])
    assert len(offsets) == len(latest)
    for key, offset in records:
        assert offsets.is_replaced(key, offset) == (latest.get(key, -1) > offset)


@pytest.mark.job("slow")
@pytest.mark.parametrize("size_bytes", [1 << 20, 192 * 5_462 + 1_000])  # the second ends right after the dict has grown
@pytest.mark.parametrize(("repeats", "step"), [(1, 1), (2, 1), (2, 500)])
def test_a_full_map_stays_within_its_memory(size_bytes: int, repeats: int, step: int) -> None:
    tracemalloc.start()
    try:
        before = tracemalloc.get_traced_memory()[0]
        offsets = OffsetMap(0, size_bytes)
        number = 0
        while offsets.put(b"customer-%015d" % (number // repeats), 10**9 + number * step):
            number += 1
        peak = tracemalloc.get_traced_memory()[1] - before
    finally:
        tracemalloc.stop()
    assert size_bytes / 2 < peak <= size_bytes
    assert step > 1 or len(offsets) > size_bytes / 27


@pytest.mark.job("slow")
@given(
    st.lists(
        st.tuples(
            st.sampled_from([b"", b"a", LONG, LONG * 9, LONG * 9 + b"!"]), st.sampled_from([1, 7, 4095, 4096, 10**14])
        )
    ),
    st.integers(0, 5000),
)
def test_a_record_is_replaced_if_a_later_one_of_its_key_is_mapped(steps: list[tuple[bytes, int]], start: int) -> None:
    offsets = OffsetMap(start, 10**8)
    records = []
    latest = {}
    offset = -1
    for key, step in steps:
        offset += step
        records.append((key, offset))
        if offset >= start:
            assert offsets.put(key, offset)
            latest[key] = offset
    offsets.end_at(max(start, offset + 1))
    for key, offset in records:
        assert offsets.is_replaced(key, offset) == (latest.get(key, -1) > offset)


@pytest.mark.parametrize("size_bytes", [1 << 20, 10 * BYTES_PER_KEY], ids=["dict", "packed"])
def test_a_record_that_the_map_never_got_stays(size_bytes: int) -> None:
    offsets = OffsetMap(0, size_bytes)
    assert all(offsets.put(b"a", offset) for offset in (0, 1, 3, 4))
    assert not offsets.is_replaced(b"a", 0) and not offsets.are_all_replaced(0, 2)  # before the end is known
    offsets.end_at(5)
    assert [offsets.is_replaced(b"a", offset) for offset in range(5)] == [True, True, False, True, False]
    assert offsets.are_all_replaced(0, 2) and not offsets.are_all_replaced(0, 4) and not offsets.are_all_replaced(3, 5)


def test_a_key_is_not_taken_for_the_hash_of_a_long_one() -> None:
    offsets = OffsetMap(0, 1 << 20)
    assert offsets.put(LONG * 9, 0) and offsets.put(blake2b(LONG * 9, digest_size=16).digest(), 1)
    assert len(offsets) == 2


def test_a_map_pauses_while_it_packs_and_ends() -> None:
    for size_bytes in (1 << 20, 1 << 22):
        pause = Mock(return_value=None)
        offsets = OffsetMap(0, size_bytes, pause)
        assert all(offsets.put(b"%d" % number, number) for number in range(8_000))
        offsets.end_at(8_000)
        assert pause.call_count > 10


def test_the_map_does_not_hold_on_to_long_keys() -> None:
    offsets = OffsetMap(0, 1000)
    key = LONG * len(LONG)
    references = sys.getrefcount(key)
    offsets.put(key, 1)
    assert sys.getrefcount(key) == references


def test_a_large_batch_has_pauses() -> None:
    batch = bytes(keyed_batch([(b"%d" % number, b"x" * 1000) for number in range(300)]))
    pause = Mock(return_value=None)
    assert map_batch(batch, check_batch(batch), OffsetMap(0, 1 << 20), pause)
    assert pause.call_count > 1
    pause.reset_mock()
    cleaned(batch, rules({})._replace(pause=pause))
    assert pause.call_count > 1


def test_a_tombstone_that_is_kept_forever_gets_no_horizon() -> None:
    batch = keyed_batch([(b"a", None)])
    assert cleaned(batch, rules({b"a": 0})._replace(delete_retention_ms=2**63 - 1)).data == batch
