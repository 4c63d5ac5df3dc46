"""The control batch that ends a transaction, as Apache Kafka writes it."""

from dataclasses import replace

import pytest
from harness.generated_records import steps
from hypothesis import given
from hypothesis import strategies as st
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId
from klamm.proto.records.batch import CONTROL_FLAG, HEADER_SIZE, RecordBatchHeader, check_batch, parse_header
from klamm.proto.records.codec import read_batch
from klamm.proto.records.transaction_marker import MARKER_BYTES_MAX, TransactionMarker, encode_marker, read_marker

MARKER = TransactionMarker(ProducerId(7), ProducerEpoch(3), LeaderEpoch(9), True)


def test_the_bytes_are_those_of_kafka() -> None:
    """From `MemoryRecords.withEndTransactionMarker` of Apache Kafka 4.3."""
    batch = encode_marker(MARKER, 1_000)
    header = check_batch(batch)
    assert header == RecordBatchHeader(0, len(batch) - 12, -1, 2, header.crc, 0x30, 0, 1_000, 1_000, 7, 3, -1, 1)
    key, value = b"\x00\x00\x00\x01", b"\x00\x00\x00\x00\x00\x09"
    assert bytes(batch[HEADER_SIZE:]) == b"\x20\x00\x00\x00\x08" + key + b"\x0c" + value + b"\x00"
    (record,) = read_batch(bytes(batch))
    assert (record.key, record.value, record.timestamp) == (key, value, 1_000)


@pytest.mark.job("slow")
@given(
    st.builds(
        TransactionMarker,
        st.integers(0, 2**63 - 1).map(ProducerId),
        st.integers(0, 2**15 - 1).map(ProducerEpoch),
        st.integers(0, 2**31 - 1).map(LeaderEpoch),
        st.booleans(),
        st.just(0),  # the log does not keep the number of the decision
    ),
    st.integers(0, 2**42),
)
def test_a_marker_comes_back_even_if_compaction_has_moved_its_time(marker: TransactionMarker, horizon_ms: int) -> None:
    batch = encode_marker(marker, 1_000)
    header = parse_header(batch)
    assert read_marker(batch, header) == marker
    records = bytes(batch[HEADER_SIZE:])
    moved = batch[:HEADER_SIZE] + next(steps(records, 1)).with_timestamp_delta(-horizon_ms)
    assert read_marker(memoryview(moved), header) == marker
    assert len(moved) <= MARKER_BYTES_MAX


def test_other_batches_hold_no_marker() -> None:
    batch = encode_marker(MARKER, 1_000)
    header = parse_header(batch)
    assert read_marker(batch[:HEADER_SIZE], replace(header, record_count=0)) is None  # compaction has emptied it
    assert read_marker(batch, replace(header, attributes=CONTROL_FLAG)) is None
    assert read_marker(batch, replace(header, attributes=0)) is None
    batch[HEADER_SIZE + 8] = 4  # the type of a control record of Kafka's Raft log
    assert read_marker(batch, header) is None


@pytest.mark.parametrize("size", range(HEADER_SIZE, HEADER_SIZE + 16))
def test_a_marker_that_ends_early_is_none(size: int) -> None:
    batch = encode_marker(MARKER, 1_000)
    assert read_marker(batch[:size], parse_header(batch)) is None
