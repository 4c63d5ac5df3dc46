"""Which object a leader adopts after `klamm recover`."""

from types import SimpleNamespace

import pytest
from harness.keyed_logs import keyed_batch
from klamm.broker.bucket.objects import Name, ObjectWriter
from klamm.broker.tiering.stored_objects import StoredObjects
from klamm.proto.bucket_pb2 import ObjectFooter, RemoteLogRecord, RemoteObject
from klamm.proto.identifiers import TopicId, TopicIdPartition
from simulator.machine.bucket import SimulatedBucket

PARTITION = TopicIdPartition(TopicId(int=7), 0)


def upload(bucket: SimulatedBucket, offset: int, earlier: list[RemoteObject], attempt: int = 0) -> RemoteObject:
    """Stores an object with one record. Its generation follows from its offset."""
    writer = ObjectWriter(offset, 0)
    writer.data += keyed_batch([(b"k", b"v")], base_offset=offset)
    writer.end_block(offset + 1, 0, 0, ())
    key = Name(PARTITION, offset, offset + 1, offset + 1).key("cluster/", bytes([attempt]) * 8)
    writer.finish(key, earlier, ObjectFooter(is_tiered=True))
    bucket.objects[key] = bytes(writer.data)
    return writer.entry


@pytest.mark.rules("B6")
@pytest.mark.parametrize("committed", [0, 1])
async def test_an_attempt_that_a_later_footer_leaves_out_is_not_adopted(committed: int) -> None:
    """The cluster has swept it before the recovery, and that deletion may still be on its way."""
    bucket = SimulatedBucket()
    bucket.prefix = "cluster/"
    attempts = [upload(bucket, 0, [], attempt) for attempt in (0, 1)]
    upload(bucket, 1, [attempts[committed]])
    lacks_second_record = SimpleNamespace(log_continues=lambda end_offset, epoch: end_offset <= 1)
    partition = SimpleNamespace(topic_id_partition=PARTITION, log=None, bucket=lacks_second_record)

    stored = StoredObjects(bucket, partition, lambda: None)
    await stored.load()
    _, footer = await stored.find_unlisted(RemoteLogRecord(is_tiered=True), history_end=1)
    assert footer.entry.key == attempts[committed].key
