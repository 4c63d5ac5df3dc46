"""Counting the results of records by their batches."""

from functools import partial

from klamm.client.produce.delivery_future import delivery_future
from klamm.client.produce.producer_batch import ProducerBatch
from klamm.client.produce.tally import Tally
from klamm.proto.errors import KafkaError
from klamm.proto.identifiers import TopicPartition

ERROR = KafkaError("refused")


def new_batch(partition=0, record_count=0):
    batch = ProducerBatch(TopicPartition("t", partition), None, 0, 0)
    batch.record_count = record_count
    return batch


def append(batch):
    batch.record_count += 1
    return delivery_future(batch, batch.record_count - 1)


def test_a_failure_in_a_part_of_a_split_batch_names_its_own_record():
    tally = Tally()
    batches = [new_batch(0), new_batch(1)]
    for label in range(8):
        tally.add(append(batches[label % 2]), label)
    first, second = new_batch(1, 2), new_batch(1, 2)
    batches[1].split_into([(0, first), (2, second)])
    tally.add(append(second), 8)
    batches[0].succeed(0, -1)
    first.succeed(0, -1)
    second.fail(ERROR)
    assert (tally.written_count(), tally.failures()) == (6, [(5, ERROR), (8, ERROR)])
    assert tally.failed_labels(maybe_written=False) == {5, 7, 8}


def test_a_batch_can_fail_before_its_record_is_added():
    tally = Tally()
    batch = new_batch()
    seen = []
    tally.add(append(batch), 1)
    late = append(batch)
    for index in (0, 1):
        batch.owners.when_asked(index, partial(seen.append, index))
    batch.fail(ERROR)
    tally.add(late, 2)
    assert (tally.written_count(), tally.failures(), seen) == (0, [(1, ERROR)], [0, 1])
    assert tally.failed_labels(maybe_written=False) == {1, 2}
