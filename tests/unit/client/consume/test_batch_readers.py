"""The reader of the compiled build gives what aiokafka's decoder gives in the pure one, also for damaged batches."""

from __future__ import annotations

from random import Random

import pytest
from harness.generated_records import generated
from harness.partition_positions import read
from harness.strange_batches import STRANGE, batch, record
from klamm.client.consume import batch_readers
from klamm.client.consume.batch_readers import CodecReader, CursorReader
from klamm.client.consume.positions import PartitionPosition
from klamm.proto.identifiers import TopicPartition
from klamm.proto.records.codec import compress


@pytest.mark.job("slow")
@pytest.mark.parametrize(("is_damaged", "count"), [(False, 200), (True, 1000)])
def test_generated_batches_are_read_as_aiokafka_does(is_damaged: bool, count: int) -> None:
    for seed in range(count):
        data = generated(Random(seed), is_damaged=is_damaged)
        found, failed = read(CursorReader(), data, seed % 2)
        assert (found, failed) == read(CodecReader(), data, seed % 2), seed
        assert is_damaged or not failed, seed


def test_both_readers_agree_on_batches_that_a_broker_accepts() -> None:
    for name, strange in STRANGE.items():
        if not strange.klamm_error:
            found = read(CursorReader(), strange.batch(5000))
            assert found == read(CodecReader(), strange.batch(5000)), name
            assert found[1] == (name == "a header key that is not UTF-8")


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
    found, failed = read(CursorReader(), batch(record(0) + damaged, 2))
    assert failed and [each.offset for each in found] == [0]


@pytest.mark.interpreted
def test_a_poll_ends_when_it_has_enough_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batch_readers, "_POLL_BYTES_MAX", 1)
    position = PartitionPosition(TopicPartition("orders", 0), reset=None)
    position.seek(0)
    data = batch(compress(record(0) + record(1), 3), 2, attributes=3)
    position.add(data + (2).to_bytes(8) + data[8:])
    assert [len(position.take(9, CodecReader(), check_crc=True)) for _ in range(3)] == [2, 2, 0]
