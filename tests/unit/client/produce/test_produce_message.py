"""The hand-written encoding of a produce request has the same bytes as Protobuf's."""

import pytest
from harness.record_batches import record_batch
from klamm.client.produce.produce_message import produce_message
from klamm.proto.broker_pb2 import PartitionProduceRequest, ProduceRequest
from klamm.proto.records.codec import set_producer


@pytest.mark.parametrize("sizes", [[], [1], [127, 128], [300, 70_000, 3_000_000]])
def test_it_reads_as_the_request_that_was_meant(sizes: list[int]) -> None:
    head = ProduceRequest(request_id=7, acks=-1, timeout_ms=30_000)
    batches = [bytes([number]) * size for number, size in enumerate(sizes)]
    partitions = [
        PartitionProduceRequest(topic="orders", topic_id=b"i" * 16, partition=number, current_leader_epoch=number - 1)
        for number in range(len(sizes))
    ]
    data = produce_message(head, [(one, bytearray(batch)) for one, batch in zip(partitions, batches, strict=True)])
    for partition, batch in zip(partitions, batches, strict=True):
        partition.records = batch
    head.partitions.extend(partitions)
    assert ProduceRequest.FromString(data) == head


def test_it_stays_as_it_is_when_a_retry_changes_the_batch() -> None:
    # The stream may still be writing the message when its batch gets another producer epoch and sequence.
    batch = record_batch()
    sent = bytes(batch)
    data = produce_message(ProduceRequest(request_id=7), [(PartitionProduceRequest(topic="orders"), batch)])
    set_producer(batch, 1, 2, 3)
    assert batch != sent
    assert ProduceRequest.FromString(data).partitions[0].records == sent
