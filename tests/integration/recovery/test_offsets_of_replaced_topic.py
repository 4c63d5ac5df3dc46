"""A transaction can be under way while a promoted copy replaces the topic that it has read."""

from uuid import uuid4

import pytest
from klamm.client import Producer, TopicPartition
from klamm.client.consume.group import offset_messages
from klamm.proto.broker_pb2 import OffsetToCommit
from klamm.proto.errors import TransactionAbortableError
from klamm.testing import Kit


def test_the_transaction_fails_without_waiting_for_its_timeout(klamm: Kit, monkeypatch: pytest.MonkeyPatch) -> None:
    klamm.topic("orders", partitions=1)
    # A real consumer sends the old id only if it has not noticed the new topic yet, which is a race.
    consumed = OffsetToCommit(topic="orders", offset=1, topic_id=uuid4().bytes)
    monkeypatch.setattr(offset_messages, "offsets_to_commit", lambda _: [consumed])
    with Producer(transactional_id="billing", max_block_ms=15_000) as producer:
        producer.begin_transaction()
        with pytest.raises(TransactionAbortableError):
            producer.send_offsets_to_transaction({TopicPartition("orders", 0): 1}, "billing")
        producer.abort_transaction()
