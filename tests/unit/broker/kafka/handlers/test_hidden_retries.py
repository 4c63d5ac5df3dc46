"""What Kafka's consumers get in place of retries."""

from klamm.broker.delays.ladder import batch_of, body_of
from klamm.broker.kafka.handlers.shared.hidden_retries import without_retries
from klamm.proto.records.batch import RETRY_FLAG, batches, check_stored_batch, set_offset_and_epoch


def log_of(*flags: int) -> bytes:
    """Each batch has two records."""
    data = bytearray()
    for number, flag in enumerate(flags):
        batch = bytearray(batch_of([body_of(index, None, b"job", []) for index in range(2)], 1, flag))
        set_offset_and_epoch(batch, 2 * number, 3)
        data += batch
    return bytes(data)


def test_other_batches_are_not_copied() -> None:
    records = log_of(0, 0)
    assert without_retries(records) is records


def test_a_retry_keeps_only_its_offsets_and_the_last_one_becomes_a_marker() -> None:
    hidden = without_retries(memoryview(log_of(RETRY_FLAG, 0, RETRY_FLAG, RETRY_FLAG)))
    headers = [check_stored_batch(hidden, position) for position, _ in batches(hidden)]
    assert [(each.base_offset, each.next_offset, each.record_count, each.is_control) for each in headers] == [
        (0, 2, 0, False),
        (2, 4, 2, False),
        (4, 6, 0, False),
        (7, 8, 1, True),
    ]
    assert {each.partition_leader_epoch for each in headers} == {3}
