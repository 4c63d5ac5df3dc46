"""Which records a topic accepts, and which ones a refusal names (KIP-467). See also harness/strange_batches.py."""

import gzip
from collections.abc import Mapping

import pytest
from harness.strange_batches import COMPACTED, HOUR, batch, record
from klamm.broker.replication.batches import record_validation
from klamm.broker.replication.batches.batch_preparation import prepare, prepare_in_line
from klamm.broker.replication.batches.prepared_batch import needs_preparation
from klamm.broker.replication.batches.record_validation import NO_KEY, InvalidRecordsError, InvalidTimestampsError
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.errors import InvalidRecordError
from klamm.proto.records.batch import DELETE_HORIZON_FLAG, check_batch

NOW_MS = 1_700_000_000_000
HOUR_MS = 3_600_000


def take(records: list[bytes], topic: Mapping[str, str], **fields: int) -> bytes:
    """Prepares a batch at `NOW_MS`, with its first record at that time, and returns it as it will be stored."""
    data = batch(b"".join(records), len(records), now_ms=NOW_MS, **fields)
    return bytes(prepare(data, check_batch(data), TopicConfig.resolve(topic), NOW_MS).records)


def test_each_record_without_a_key_is_named() -> None:
    with pytest.raises(InvalidRecordsError, match=r"2 of the batch's 4 records .* the first is record 1: ") as caught:
        take([record(0), record(1, key=None), record(2, key=None), record(3, key=b"")], COMPACTED)
    assert caught.value.record_errors == ((1, NO_KEY), (2, NO_KEY))


def test_each_record_with_a_time_out_of_range_is_named() -> None:
    times = [0, -HOUR_MS, -HOUR_MS - 1, HOUR_MS, HOUR_MS + 1]
    with pytest.raises(InvalidTimestampsError) as caught:
        take([record(number, time=time) for number, time in enumerate(times)], HOUR)
    allowed = f"It must be within [{NOW_MS - HOUR_MS}, {NOW_MS + HOUR_MS}]."
    assert caught.value.record_errors == tuple(
        (number, f"Timestamp {NOW_MS + times[number]} is out of range. {allowed}") for number in (2, 4)
    )


def test_records_without_a_timestamp_are_taken() -> None:
    written = take([record(0, time=-NOW_MS - 1), record(1)], HOUR)
    assert check_batch(written).max_timestamp == NOW_MS
    written = take([record(0, time=-NOW_MS - 1)], {})
    assert check_batch(written).max_timestamp == -1


def test_a_time_that_no_header_can_hold_is_refused() -> None:
    with pytest.raises(InvalidTimestampsError):
        take([record(0, time=2**63 - 1)], {"message.timestamp.after.max.ms": str(2**63 - 1)})


def test_a_refusal_names_a_limited_number_of_records(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(record_validation, "_ERRORS_MAX", 3)
    with pytest.raises(InvalidRecordsError, match="9 of the batch's 9") as caught:
        take([record(number, key=None) for number in range(9)], COMPACTED)
    assert [number for number, _ in caught.value.record_errors] == [0, 1, 2]


def test_nobody_but_a_broker_sets_the_delete_horizon() -> None:
    with pytest.raises(InvalidRecordError, match="delete horizon"):
        take([record()], {}, attributes=DELETE_HORIZON_FLAG)


def test_a_compressed_record_may_not_be_larger_than_the_topic_allows() -> None:
    records = [record(0), record(1, value=bytes(50)), record(2, value=bytes(51))]
    size_max = len(records[1]) - 1  # without its length
    config = TopicConfig.resolve({"max.decompressed.message.bytes": str(size_max)})
    take(records, {"max.decompressed.message.bytes": str(size_max)})  # max.message.bytes limits what is not compressed
    data = batch(gzip.compress(b"".join(records)), len(records), now_ms=NOW_MS, attributes=1)
    assert needs_preparation(check_batch(data), config)
    for prepares in (prepare, prepare_in_line):
        with pytest.raises(InvalidRecordsError, match=f"1 of .* record 2: The record has {size_max + 1} bytes"):
            prepares(data, check_batch(data), config, NOW_MS)
