"""Which batches of a coordinator's log are replayed."""

import pytest
from klamm.broker.coordination.batches import Producer, batch_size_bytes, batches_to_replay, decode_batch, encode_batch
from klamm.broker.coordination.effects import StateRecord
from klamm.broker.coordination.ledger import account_of
from klamm.proto.errors import CorruptRecordError
from klamm.proto.identifiers import LeaderEpoch, Offset, ProducerEpoch, ProducerId
from klamm.proto.records.batch import parse_header, set_offset_and_epoch
from klamm.proto.records.transaction_marker import TransactionMarker, encode_marker

FIRST, SECOND = ProducerId(7), ProducerId(8)


def written(producer_id: ProducerId | None = None) -> bytes:
    """A batch of two records, for a producer's transaction if one is named."""
    producer = None if producer_id is None else Producer(producer_id, ProducerEpoch(0), 0, is_transactional=True)
    return encode_batch([StateRecord(b"key", b"value")] * 2, 0, producer)


def ended(producer_id: ProducerId) -> bytes:
    return bytes(encode_marker(TransactionMarker(producer_id, ProducerEpoch(0), LeaderEpoch(0), commits=True), 0))


def log_of(*batches: bytes) -> bytes:
    log, offset = bytearray(), 0
    for batch in map(bytearray, batches):
        set_offset_and_epoch(batch, offset, 0)
        offset += 1 + parse_header(batch).last_offset_delta
        log += batch
    return bytes(log)


def test_a_marker_is_replayed_only_behind_something_that_its_producer_has_written() -> None:
    """Read in two parts, as long logs are."""
    begin = log_of(ended(FIRST), written(), written(FIRST), ended(SECOND))
    writing: set[int] = set()
    positions, next_offset = batches_to_replay(begin, writing)
    assert [parse_header(begin, position).base_offset for position in positions] == [1, 3]
    assert (next_offset, writing) == (6, {FIRST})
    rest = log_of(ended(FIRST), ended(FIRST), ended(SECOND))
    positions, next_offset = batches_to_replay(rest, writing)
    assert [parse_header(rest, position).base_offset for position in positions] == [0]
    assert (next_offset, writing) == (3, set())


def test_an_impossible_length_is_an_error() -> None:
    damaged = bytearray(log_of(written()))
    damaged[8:12] = bytes(4)
    with pytest.raises(CorruptRecordError):
        batches_to_replay(bytes(damaged), set())


def test_records_keep_their_accounts_within_the_estimated_size() -> None:
    accounts = ["", *[account_of("User:" + "x" * 1_000)] * 80]
    records = [StateRecord(bytes(10_000), bytes(10_000), account) for account in accounts]
    batch = encode_batch(records, 0)
    [decoded] = decode_batch(batch, parse_header(batch), Offset(0))
    assert isinstance(decoded, list)
    assert [record.account for record in decoded] == accounts
    assert len(batch) <= batch_size_bytes(records)
