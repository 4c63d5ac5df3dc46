"""The records of __transaction_state: written so that Apache Kafka can read them, and read in both versions."""

import struct
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from klamm.broker.transactions.metadata import ProducerIdAndEpoch, TransactionMetadata, TransactionState
from klamm.broker.transactions.records import parse_metadata, parse_transactional_id, transaction_record
from klamm.broker.transactions.requests import TransactionPartition
from klamm.proto.identifiers import ProducerEpoch, ProducerId, TopicId
from klamm.proto.kafka_types import WireError, WireReader

PRODUCER_IDS = st.integers(0, 2**63 - 1).map(ProducerId)
EPOCHS = st.integers(0, 2**15 - 1).map(ProducerEpoch)
TIMES = st.integers(0, 2**62)
PARTITIONS = st.frozensets(
    st.builds(TransactionPartition, st.text(min_size=1, max_size=9), st.integers(0, 2**31 - 1), st.none() | st.uuids()),
    max_size=9,
)


@st.composite
def metadata(draw: st.DrawFn) -> TransactionMetadata:
    state = draw(st.sampled_from(TransactionState))
    return TransactionMetadata(
        draw(PRODUCER_IDS),
        draw(EPOCHS),
        draw(st.integers(1, 2**31 - 1)),
        state,
        frozenset() if state is TransactionState.EMPTY else draw(PARTITIONS),
        draw(TIMES),
        draw(st.none() | TIMES),
        former=draw(st.none() | st.builds(ProducerIdAndEpoch, PRODUCER_IDS, EPOCHS)),
        next_producer_id=draw(st.none() | PRODUCER_IDS),
        protocol=draw(st.integers(0, 2)),
        timed_out=draw(st.booleans()),
        client_id=draw(st.text(max_size=255)),
        client_host=draw(st.sampled_from(["", "/10.0.0.1"])),
    )


def value_of(state: TransactionMetadata) -> bytes:
    value = transaction_record("t", state).value
    assert value is not None
    return value


@given(metadata())
def test_what_is_written_is_read(state: TransactionMetadata) -> None:
    assert parse_metadata(value_of(state)) == state


@pytest.mark.rules("T6")
@given(metadata(), st.booleans(), st.sampled_from([TransactionState.PREPARE_COMMIT, TransactionState.PREPARE_ABORT]))
def test_a_transaction_whose_record_fits_into_a_batch_can_be_ended(
    state: TransactionMetadata, timed_out: bool, end: TransactionState
) -> None:
    ongoing = replace(
        state, state=TransactionState.ONGOING, former=None, next_producer_id=None, timed_out=False, protocol=1
    )
    most = ProducerIdAndEpoch(ProducerId(2**63 - 1), ProducerEpoch(2**15 - 1))
    ended = replace(ongoing, state=end, former=most, next_producer_id=most.producer_id, timed_out=timed_out, protocol=2)
    assert len(value_of(ended)) <= len(value_of(ongoing))
    assert parse_metadata(value_of(ongoing)) == ongoing


@given(st.text(max_size=50), metadata())
def test_a_key_names_the_id_and_a_tombstone_has_no_value(transactional_id: str, state: TransactionMetadata) -> None:
    record, tombstone = transaction_record(transactional_id, state), transaction_record(transactional_id, None)
    assert (
        record.key == tombstone.key == struct.pack(">hh", 0, len(transactional_id.encode())) + transactional_id.encode()
    )
    assert parse_transactional_id(record.key) == transactional_id
    assert tombstone.value is None


@given(metadata(), st.data())
def test_damaged_bytes_raise_the_errors_of_the_decoder_alone(state: TransactionMetadata, data: st.DataObject) -> None:
    value = bytearray(value_of(state))
    value[data.draw(st.integers(0, len(value) - 1))] ^= data.draw(st.integers(1, 255))
    for damaged in (value, value[: data.draw(st.integers(0, len(value)))]):
        try:
            parse_metadata(bytes(damaged))
        except WireError:
            pass


def test_kafka_finds_its_fields_where_they_belong() -> None:
    state = TransactionMetadata(
        ProducerId(5),
        ProducerEpoch(32_767),
        60_000,
        TransactionState.PREPARE_COMMIT,
        frozenset({TransactionPartition("a", 1, TopicId(int=3)), TransactionPartition("a", 0, TopicId(int=3))}),
        1_000,
        900,
        former=ProducerIdAndEpoch(ProducerId(5), ProducerEpoch(32_766)),
        next_producer_id=ProducerId(6),
        protocol=2,
    )
    reader = WireReader(value_of(state), flexible=True)
    assert reader.unpack(struct.Struct(">hqhib")) == (1, 5, 32_767, 60_000, 2)
    assert (reader.count(), reader.string(), reader.int32_array()) == (1, "a", (0, 1))
    assert reader.tagged_fields() == {10_000: TopicId(int=3).bytes}
    assert reader.unpack(struct.Struct(">qq")) == (1_000, 900)
    tags = reader.tagged_fields()
    assert {tag: tags[tag] for tag in tags if tag < 10_000} == {
        0: struct.pack(">q", 5),
        1: struct.pack(">q", 6),
        2: struct.pack(">h", 2),
    }
    assert reader.remaining == 0


def test_version_0_is_read() -> None:
    topic = struct.pack(">h1sii", 1, b"a", 1, 4)
    value = struct.pack(">hqhib", 0, 5, 3, 60_000, 1) + struct.pack(">i", 1) + topic + struct.pack(">qq", 20, 10)
    assert parse_metadata(value) == TransactionMetadata(
        ProducerId(5),
        ProducerEpoch(3),
        60_000,
        TransactionState.ONGOING,
        frozenset({TransactionPartition("a", 4)}),
        20,
        10,
    )
    empty = struct.pack(">hqhibiqq", 0, 5, 3, 60_000, 0, -1, 20, -1)
    assert parse_metadata(empty) == TransactionMetadata(ProducerId(5), ProducerEpoch(3), 60_000, updated_ms=20)


def kafkas(state: TransactionState, epoch: int, *, protocol: int, previous_id: int) -> bytes:
    """A record as Kafka writes it, without Klamm's fields."""
    tags = b"\x02" + b"\x00\x08" + struct.pack(">q", previous_id) + b"\x02\x02" + struct.pack(">h", protocol)
    return struct.pack(">hqhib", 1, 5, epoch, 60_000, state) + b"\x01" + struct.pack(">qq", 20, 10) + tags


@pytest.mark.parametrize(
    ("state", "epoch", "protocol", "former"),
    [
        (TransactionState.COMPLETE_COMMIT, 3, 2, (5, 2)),
        (TransactionState.PREPARE_ABORT, 3, 2, (5, 2)),
        (TransactionState.COMPLETE_COMMIT, 0, 2, (4, 32_766)),  # the epochs of producer id 4 were used up
        (TransactionState.COMPLETE_COMMIT, 3, 1, None),  # protocol 1 does not raise the epoch
        (TransactionState.ONGOING, 3, 2, None),
    ],
)
def test_the_epoch_before_follows_from_a_record_of_kafka(
    state: TransactionState, epoch: int, protocol: int, former: tuple[int, int] | None
) -> None:
    found = parse_metadata(kafkas(state, epoch, protocol=protocol, previous_id=4))
    assert found is not None
    assert found.former == former


def test_newer_versions_are_distinguished_from_damaged_ones() -> None:
    value = bytearray(value_of(TransactionMetadata(ProducerId(5), ProducerEpoch(3), 60_000)))
    value[1] = 2
    assert parse_metadata(bytes(value)) is None
    assert parse_transactional_id(b"\x00\x01whatever") is None
    for number in (6, 7, 99):  # Kafka never writes the first two
        with pytest.raises(WireError, match="state"):
            parse_metadata(struct.pack(">hqhibiqq", 0, 5, 3, 60_000, number, -1, 20, -1))
