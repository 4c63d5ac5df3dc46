"""A follower with uncommitted records, whose leader has already deleted its own records at those offsets."""

from dataclasses import replace

import pytest
from harness.follower import follower_of, response
from harness.keyed_logs import COMPACTED, CleanedDisk, append_keyed, records
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.rules.follower import Action, Discard
from klamm.proto.errors import KafkaStorageError
from klamm.proto.identifiers import Offset
from klamm.proto.replication_pb2 import EpochEndOffset

COMMITTED, LEADERS_START, OWN_END = 30, 35, 40
DELETED_BY_TIME = replace(COMPACTED, compacted=False)


def follower(own_end: int = OWN_END) -> tuple[CleanedDisk, Partition]:
    """The follower led until offset 30 was committed, and wrote up to 40. The leader of epoch 1 began at 30 and wrote
    past 35. Retention has deleted its records below 35, so it answers that epoch 0 ends there (KIP-279)."""
    disk = CleanedDisk(config=DELETED_BY_TIME)
    for offset in range(own_end):
        append_keyed(disk.log, (b"key", b"own %d" % offset))
    disk.high_watermark = COMMITTED
    disk.checkpoint()
    partition = follower_of(disk, 1)
    partition.state.set_high_watermark(Offset(COMMITTED))
    disk.manager.logs.high_watermarks.attach_replicas(lambda _: partition.high_watermark)
    return disk, partition


def receive_end_of_epoch_0(partition: Partition) -> Action:
    end = EpochEndOffset(epoch=0, end_offset=LEADERS_START)
    return partition.apply_leader_response(
        response(
            partition,
            diverging_epoch=end,
            high_watermark=LEADERS_START,
            log_start_offset=LEADERS_START,
            explained_to=LEADERS_START,
        )
    )


@pytest.mark.rules("2")
def test_what_was_never_committed_is_not_shown_by_the_next_process_either() -> None:
    disk, partition = follower()
    assert receive_end_of_epoch_0(partition) == Discard()  # it waits for a checkpoint, and asks again
    receive_end_of_epoch_0(partition)
    assert (partition.log.log_start_offset, partition.log.log_end_offset) == (LEADERS_START, LEADERS_START)
    assert partition.high_watermark == LEADERS_START
    again = disk.restarted().log  # as after kill -9
    assert (again.log_start_offset, again.log_end_offset, records(again)) == (LEADERS_START, LEADERS_START, [])


@pytest.mark.rules("2")
def test_what_was_never_committed_is_hidden_before_it_is_truncated() -> None:
    disk, partition = follower()
    disk.disk.fail_next("truncate", path_end=".log")
    assert receive_end_of_epoch_0(partition) == Discard()
    with pytest.raises(KafkaStorageError):
        receive_end_of_epoch_0(partition)
    disk.disk.heal()
    assert disk.restarted().log.log_start_offset == LEADERS_START


@pytest.mark.rules("14")
def test_a_follower_with_nothing_to_truncate_forgets_its_epoch_at_the_first_answer() -> None:
    """Once it has the leader's log start, its position looks valid, so that answer never comes again."""
    _, partition = follower(own_end=LEADERS_START)
    receive_end_of_epoch_0(partition)
    assert partition.log.log_start_offset == LEADERS_START
    assert partition.log.derived.epoch_cache.latest_epoch == partition.leader_epoch


def test_what_the_leader_still_has_stays() -> None:
    disk, partition = follower()
    end = EpochEndOffset(epoch=0, end_offset=COMMITTED)
    partition.apply_leader_response(
        response(partition, diverging_epoch=end, high_watermark=LEADERS_START, log_start_offset=10)
    )
    assert (partition.log.log_start_offset, partition.log.log_end_offset) == (0, COMMITTED)
    assert len(records(disk.restarted().log)) == COMMITTED
