"""A follower's replica that must empty its log, because its disk fails or the log is corrupt."""

import errno
from dataclasses import replace

import pytest
from harness.follower import follower_of, image, response
from harness.keyed_logs import CleanedDisk, append_keyed, records
from harness.record_batches import record_batch
from klamm.broker.log.errors import LogCorruptError
from klamm.broker.replication.rules.follower import BackOff, StartOverAt
from klamm.proto.errors import ErrorCode, KafkaStorageError
from klamm.proto.identifiers import Offset


@pytest.mark.rules("27")
def test_a_log_that_begins_within_a_batch_is_intact_though_that_could_not_be_written() -> None:
    """After DeleteRecords a leader's log begins at 55, in its batch of 50 to 59."""
    disk = CleanedDisk()
    partition = follower_of(disk, 1)
    batch = bytes(record_batch([b"value"] * 10, base_offset=50, leader_epoch=1))

    def started_over() -> None:
        out_of_range = response(partition, error_code=ErrorCode.OFFSET_OUT_OF_RANGE, log_start_offset=55)
        assert partition.apply_leader_response(out_of_range) == StartOverAt(disk.log.log_start_offset)
        assert (disk.log.log_start_offset, partition.high_watermark, disk.log.log_end_offset) == (55, 55, 55)

    started_over()
    disk.disk.fail_next("pwrite", errno.ENOSPC, path_end=".log")
    with pytest.raises(KafkaStorageError) as full:
        partition.apply_leader_response(response(partition, records=batch, high_watermark=60, log_start_offset=55))
    partition.suspend(full.value)
    failed = response(partition, error_code=ErrorCode.KAFKA_STORAGE_ERROR)
    assert partition.apply_leader_response(failed) == BackOff(ErrorCode.KAFKA_STORAGE_ERROR, for_metadata=False)
    started_over()
    assert partition.failure is None  # otherwise its consumers would get the error until the next record arrives
    partition.log.disk.measured(None, 60_000)  # there is space again
    partition.apply_leader_response(response(partition, records=batch, high_watermark=60, log_start_offset=55))
    assert (disk.log.log_start_offset, partition.high_watermark, disk.log.log_end_offset) == (55, 60, 60)
    assert [record.offset for record in records(disk.log)] == [55, 56, 57, 58, 59]


def test_a_log_that_could_not_begin_again_for_its_first_batch_is_emptied_when_it_must_follow_again() -> None:
    disk = CleanedDisk()
    partition = follower_of(disk, 1)
    batch = bytes(record_batch([b"value"] * 10, base_offset=50, leader_epoch=1))
    out_of_range = {"error_code": ErrorCode.OFFSET_OUT_OF_RANGE, "log_start_offset": 55}
    partition.apply_leader_response(response(partition, **out_of_range))
    disk.disk.fail_next("open", errno.ENOSPC, path_end="00000000000000000050.log")
    with pytest.raises(KafkaStorageError):
        partition.apply_leader_response(response(partition, records=batch, high_watermark=60, log_start_offset=55))
    assert disk.log.failure is not None
    assert partition.follow(image(leader=2, isr=(2,), epoch=1))
    partition.apply_leader_response(response(partition, **out_of_range))
    partition.apply_leader_response(response(partition, records=batch, high_watermark=60, log_start_offset=55))
    assert [record.offset for record in records(disk.log)] == [55, 56, 57, 58, 59]


@pytest.mark.rules("39")
def test_a_damaged_log_is_kept_with_and_without_a_leader() -> None:
    """It may be the best remaining copy, if the operator asks for an unclean election."""
    disk = CleanedDisk()
    append_keyed(disk.log, (b"key", b"value"))
    partition = follower_of(disk, 1)
    partition.suspend(LogCorruptError(disk.log.topic_partition, "0.log", Offset(0), "a flipped bit"))
    partition.follow(replace(image(leader=2, isr=(2,), epoch=2), leader=None))
    assert disk.log.log_end_offset == 1
    assert partition.follow(image(leader=2, isr=(2,), epoch=3))
    assert disk.log.log_end_offset == 1


def test_a_log_that_failed_half_emptied_is_as_good_as_new_also_without_a_leader() -> None:
    disk = CleanedDisk()
    append_keyed(disk.log, (b"key", b"value"))
    partition = follower_of(disk, 1)
    disk.disk.fail_next("open", errno.ENOSPC, path_end="00000000000000000005.log")
    with pytest.raises(KafkaStorageError):
        partition.apply_leader_response(
            response(partition, error_code=ErrorCode.OFFSET_OUT_OF_RANGE, log_start_offset=5, explained_to=5)
        )
    assert disk.log.failure is not None
    partition.follow(replace(image(leader=2, isr=(2,), epoch=2), leader=None))
    assert disk.log.failure is None


@pytest.mark.rules("39")
def test_a_member_of_the_isr_whose_log_is_damaged_stays_and_takes_what_comes_next() -> None:
    disk = CleanedDisk()
    append_keyed(disk.log, (b"key", b"value"))
    partition = follower_of(disk, 1)
    partition.follow(image(leader=2, isr=(2, 1), epoch=1))
    reported: list[object] = []
    partition.host.replica_failed = lambda replica, _: reported.append(replica)  # type: ignore[method-assign]
    partition.suspend(LogCorruptError(disk.log.topic_partition, "0.log", Offset(0), "a flipped bit"))
    assert not reported
    partition.apply_leader_response(response(partition, records=bytes(record_batch(base_offset=1, leader_epoch=1))))
    assert disk.log.log_end_offset == 2
    assert not partition.failing


def test_a_half_emptied_log_is_copied_from_the_leaders_begin_wherever_it_began_itself() -> None:
    """Another leader, elected uncleanly, may have written new records at offsets that this replica had deleted."""
    disk = CleanedDisk()
    for index in range(12):
        append_keyed(disk.log, (b"key", b"%d" % index))
    disk.log.advance_log_start_to(Offset(12))
    partition = follower_of(disk, 1)
    disk.disk.fail_next("open", errno.ENOSPC, path_end="00000000000000000020.log")
    with pytest.raises(KafkaStorageError):
        partition.apply_leader_response(
            response(partition, error_code=ErrorCode.OFFSET_OUT_OF_RANGE, log_start_offset=20)
        )
    partition.follow(image(leader=2, isr=(2,), epoch=2))
    assert (disk.log.log_start_offset, disk.log.log_end_offset) == (0, 0)
