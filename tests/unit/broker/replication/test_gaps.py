"""What Kafka's clients read where a log has retries, empty batches and closing markers."""

from dataclasses import replace

import pytest
from klamm.broker.delays.ladder import batch_of, body_of
from klamm.broker.replication import gaps
from klamm.broker.replication.gaps import KnownGaps, TurnEnded, read_past_gaps
from klamm.proto.records.batch import HEADER_SIZE, RETRY_FLAG, batches, filler, parse_header, signed_batch
from klamm.proto.records.transaction_marker import TransactionMarker, closing_marker, encode_marker

EPOCH = 3
GZIP = 1


def batch_at(offset, kind):
    """A record, a retry (r), an empty batch (e), a transaction's marker (t), or a closing marker (c)."""
    body = body_of(0, b"key", b"value", [])
    batch = {
        "x": batch_of([body], 1),
        "r": batch_of([body], 1, RETRY_FLAG),
        "e": filler(0, 1, 0),
        "t": bytes(encode_marker(TransactionMarker(7, 0, 0, commits=True), 1)),
        "c": closing_marker(0, 0),
    }[kind]
    header = replace(parse_header(batch), base_offset=offset, partition_leader_epoch=EPOCH)
    return signed_batch(header, batch[HEADER_SIZE:])


class Log:
    def __init__(self, kinds, batches_a_read=100):
        self.batches = [batch_at(offset, kind) for offset, kind in enumerate(kinds)]
        self.batches_a_read = batches_a_read
        self.known = KnownGaps()
        self.reads = []

    def stored(self, offset):
        self.reads.append(offset)
        later = [batch for batch in self.batches if parse_header(batch).last_offset >= offset]
        return memoryview(b"".join(later[: self.batches_a_read])), [f"aborted from {offset}"]

    def read(self, offset, closes=True):
        end_offset = parse_header(self.batches[-1]).next_offset
        return read_past_gaps(self.stored, offset, end_offset, self.known, closes=closes)

    def offsets(self, offset, closes=True):
        return [header.base_offset for _, header in batches(self.read(offset, closes)[0])]


def test_records_and_the_markers_of_transactions_are_not_copied():
    assert isinstance(Log("xtx").read(0)[0], memoryview)


@pytest.mark.rules("53")
def test_only_records_and_the_markers_of_transactions_are_sent():
    assert Log("rxrreecxtre").offsets(0) == [1, 7, 8]


def test_a_read_goes_on_until_it_has_a_record_and_names_the_aborted_transactions_there():
    records, aborted = Log("xrercx", batches_a_read=1).read(1)
    assert (parse_header(records).base_offset, aborted) == (5, ["aborted from 5"])


@pytest.mark.rules("51")
@pytest.mark.parametrize("last", "rec")
def test_only_the_end_of_the_log_gets_a_closing_marker(last):
    log = Log("xre" + last, batches_a_read=2)
    assert log.offsets(0) == [0]
    assert log.read(1)[0] == closing_marker(3, EPOCH)
    assert log.offsets(1, closes=False) == []


def test_a_long_gap_takes_several_turns_and_each_batch_is_read_once(monkeypatch):
    monkeypatch.setattr(gaps, "READS_MAX", 4)
    log = Log("r" * 10 + "x", batches_a_read=1)
    for _ in range(2):
        with pytest.raises(TurnEnded):
            log.read(0)
    assert log.offsets(0) == [10]
    assert log.reads == list(range(11))
    assert log.offsets(5) == [10]
    assert log.reads[11:] == [10]


def test_a_gap_is_forgotten_when_its_offsets_may_have_other_records():
    log = Log("rrx", batches_a_read=1)
    log.known.follow("before")
    assert log.offsets(0) == [2]
    log.batches[1] = batch_at(1, "x")
    log.known.follow("after a truncation")
    assert log.offsets(0) == [1]


@pytest.mark.parametrize("compression", [0, GZIP])
def test_a_batch_that_has_lost_its_last_records_is_not_sent_for_their_offsets(compression):
    log = Log("xxxx", batches_a_read=1)
    batch = batch_of([body_of(0, b"key", b"value", [])] * 2, 1, compression=compression)
    log.batches[:3] = [signed_batch(replace(parse_header(batch), last_offset_delta=2), batch[HEADER_SIZE:])]
    assert [log.offsets(offset) for offset in range(3)] == [[0], [0], [3]]
