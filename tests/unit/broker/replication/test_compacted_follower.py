"""A follower with a compacted log, whose leader tells it to truncate records that the leader does not have."""

from collections.abc import Callable
from dataclasses import replace
from random import Random

import pytest
from harness.follower import follower_of, image, response
from harness.keyed_logs import COMPACTED, KEY, TOPIC_ID, CleanedDisk, append_keyed, records, table
from harness.leader_session import Host
from klamm.broker.replication.fetch import _divergence
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import PartitionFetch
from klamm.broker.replication.rules.follower import Discard, SetAsideFirst
from klamm.broker.replication.streams import leader_session
from klamm.broker.replication.streams.follower_session import FollowerSession
from klamm.broker.replication.streams.leader_session import LeaderSession
from klamm.cluster.partition import PartitionImage
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.identifiers import BrokerEpoch, BrokerId, LeaderEpoch, Offset
from klamm.proto.replication_pb2 import EpochEndOffset, ReplicaFetchResponse, ReplicaPartitionData


@pytest.mark.mutant("log_truncated_below_what_was_cleaned")
@pytest.mark.parametrize("restart", [False, True], ids=["as it is", "restarted"])
def test_what_was_replaced_by_records_that_are_truncated_is_fetched_again(restart: bool) -> None:
    disk, leader = CleanedDisk(), CleanedDisk()
    for log in (disk.log, leader.log):
        append_keyed(log, (b"careful", b"acked long ago"))
        append_keyed(log, (b"other", b"acked too"))
    shared = disk.log.log_end_offset
    append_keyed(disk.log, (b"careful", b"newer"))
    for index in range(20):
        append_keyed(disk.log, (b"filler", b"%d" % index * 20))
    append_keyed(leader.log, (b"unclean", b"the leader's own"), epoch=1)
    expected = table(leader.log)
    assert disk.clean()
    assert 0 not in [record.offset for record in records(disk.log)]
    if restart:
        disk.checkpoint()
        disk = disk.restarted()
    partition = follower_of(disk, 1, is_unclean=True)
    diverging = response(partition, diverging_epoch=EpochEndOffset(epoch=0, end_offset=shared))
    assert partition.apply_leader_response(diverging) == SetAsideFirst(Offset(0), disk.log.log_end_offset, True)
    truncate_after_checkpoint(partition, diverging)
    for _ in range(20):
        end = leader.log.log_end_offset
        if disk.log.log_end_offset == end:
            break
        data = leader.log.read(disk.log.log_end_offset, max_bytes=100, end_offset=end)
        partition.apply_leader_response(response(partition, records=data, high_watermark=end))
    assert table(disk.log) == expected
    assert partition.high_watermark == leader.log.log_end_offset


def test_what_was_never_cleaned_is_truncated_as_ever() -> None:
    disk = CleanedDisk(config=COMPACTED)
    for index in range(20):
        append_keyed(disk.log, (b"filler", b"%d" % index * 20))
    assert disk.clean()
    cleaned_to = disk.log.compaction.cleaned_to
    append_keyed(disk.log, (b"late", b"1"))
    partition = follower_of(disk, 1, is_unclean=True)
    before = records(disk.log)
    new_end = Offset(disk.log.log_end_offset - 1)
    assert new_end >= cleaned_to
    diverging = response(partition, diverging_epoch=EpochEndOffset(epoch=0, end_offset=new_end))
    assert partition.apply_leader_response(diverging) == SetAsideFirst(new_end, disk.log.log_end_offset, True)
    truncate_after_checkpoint(partition, diverging)
    assert records(disk.log) == [record for record in before if record.offset < new_end]


@pytest.mark.rules("3")
def test_a_member_of_the_isr_truncates_what_is_not_committed_and_keeps_the_rest() -> None:
    """The chunk that showed the gaps had an uncommitted end, which the newly elected leader does not have."""
    cleaned = CleanedDisk()
    leader, disk = (CleanedDisk(config=replace(COMPACTED, segment_bytes=1 << 20)) for _ in range(2))
    for index in range(60):
        append_keyed(cleaned.log, (b"key-%d" % (index % 5), b"%d" % index))
    assert cleaned.clean()
    committed = cleaned.log.log_end_offset
    while leader.log.log_end_offset < committed:
        data = cleaned.log.read(leader.log.log_end_offset, max_bytes=1 << 20, end_offset=committed)
        leader.log.append_as_follower(data, gaps=True, cleaned_by=committed)
    for index in range(3):
        append_keyed(leader.log, (b"tail", b"%d" % index))
    partition = follower_of(disk, 0)
    data = leader.log.read(Offset(0), max_bytes=1 << 20, end_offset=leader.log.log_end_offset)
    partition.apply_leader_response(response(partition, records=data, high_watermark=committed, offset_gaps=True))
    copied = records(disk.log)
    assert (disk.log.log_end_offset, partition.high_watermark) == (63, 60)
    assert not partition.follow(image(leader=2, isr=(2, 3, 1), epoch=0))
    assert partition.follow(image(leader=3, isr=(3, 1), epoch=1))
    new_end = EpochEndOffset(epoch=0, end_offset=61)
    truncate_after_checkpoint(partition, response(partition, diverging_epoch=new_end, high_watermark=committed))
    assert (disk.log.log_end_offset, partition.high_watermark) == (61, 60)
    assert records(disk.log) == [record for record in copied if record.offset < 61]


@pytest.mark.rules("3")
@pytest.mark.parametrize("restart", [False, True], ids=["as it is", "restarted"])
def test_a_follower_that_lacks_the_replacing_records_copies_again_after_an_unclean_election(
    restart: bool,
) -> None:
    """A replica that is still copying lacks a record that a newer one replaced. The next leader has lost
    the newer one."""
    first, kept, disk = CleanedDisk(), CleanedDisk(), CleanedDisk()
    for log in (first.log, kept.log):
        append_keyed(log, (b"careful", b"acked long ago"))
        for index in range(20):
            append_keyed(log, (b"key-%d" % index, b"%d" % index * 20))
    append_keyed(first.log, (b"careful", b"newer"))
    for index in range(20):
        append_keyed(first.log, (b"filler", b"%d" % index * 20))
    assert first.clean()
    assert 0 not in [record.offset for record in records(first.log)]

    partition = follower_of(disk, 0)
    committed = first.log.log_end_offset
    data = first.log.read(Offset(0), max_bytes=400, end_offset=committed)
    partition.apply_leader_response(response(partition, records=data, high_watermark=committed, offset_gaps=True))
    assert 0 < disk.log.log_end_offset < kept.log.log_end_offset
    if restart:
        disk = disk.restarted()
    partition = follower_of(disk, 1)

    copy(partition, leader_of(kept, 1))
    assert table(disk.log) == table(kept.log)
    assert table(disk.log)[b"careful"] == b"acked long ago"


@pytest.mark.rules("3")
def test_an_old_leader_with_a_long_tail_of_its_own_does_not_pass_for_one_that_has_the_newer_records() -> None:
    """As before, but the old leader had continued alone: its log reaches past the records that it lacks."""
    first, kept, disk = CleanedDisk(), CleanedDisk(), CleanedDisk()
    for log in (first.log, kept.log):
        append_keyed(log, (b"careful", b"acked long ago"))
        for index in range(20):
            append_keyed(log, (b"key-%d" % index, b"%d" % index * 20))
    for index in range(40):
        append_keyed(kept.log, (b"tail", b"%d" % index))
    leader = leader_of(first, 1)
    append_keyed(first.log, (b"careful", b"newer"), epoch=1)
    for index in range(20):
        append_keyed(first.log, (b"filler", b"%d" % index * 20), epoch=1)
    assert first.clean()
    partition = follower_of(disk, 1)
    copy(partition, leader, bytes_max=400)
    assert 0 < disk.log.log_end_offset < disk.log.state.cleaned_by < kept.log.log_end_offset
    partition.follow(image(leader=2, isr=(2,), epoch=2))
    copy(partition, leader_of(kept, 2))
    assert table(disk.log) == table(kept.log)
    assert table(disk.log)[b"careful"] == b"acked long ago"


def test_a_follower_that_has_not_copied_yet_what_its_missing_records_went_for_goes_on_after_a_clean_election() -> None:
    first, disk = CleanedDisk(), CleanedDisk()
    for index in range(60):
        append_keyed(first.log, (b"key-%d" % (index % 5), b"%d" % index * 20))
    assert first.clean()
    partition = follower_of(disk, 0)
    committed = first.log.log_end_offset
    data = first.log.read(Offset(0), max_bytes=400, end_offset=committed)
    partition.apply_leader_response(response(partition, records=data, high_watermark=committed, offset_gaps=True))
    assert disk.log.log_end_offset < disk.log.state.cleaned_by
    partition.follow(image(leader=2, isr=(2,), epoch=1))
    leader = leader_of(first, 1)
    append_keyed(first.log, (b"late", b"1"), epoch=1)
    truncations = disk.log.truncations
    copy(partition, leader)
    assert disk.log.truncations == truncations
    assert records(disk.log) == records(first.log)


@pytest.mark.rules("48")
def test_a_follower_that_was_electable_asks_about_its_gaps_only_under_the_next_leader() -> None:
    """The answer could tell it to start over just as the leader takes it back into the ISR."""
    leader = CleanedDisk()
    for index in range(60):
        append_keyed(leader.log, (b"key-%d" % (index % 5), b"%d" % index * 20))
    assert leader.clean()
    partition = follower_of(CleanedDisk(), 0)
    committed = leader.log.log_end_offset
    data = leader.log.read(Offset(0), max_bytes=400, end_offset=committed)
    partition.apply_leader_response(response(partition, records=data, high_watermark=committed, offset_gaps=True))

    def asks_about_gaps(state: PartitionImage) -> bool:
        partition.follow(state)
        session = FollowerSession(BrokerId(1), BrokerId(2), Random(1))
        session.partitions[partition.key] = partition
        [position] = session.request(BrokerEpoch(1), [partition.key]).positions
        return position.cleaned_by > 0

    out_of_sync = image(leader=2, isr=(2,), epoch=0)
    assert asks_about_gaps(out_of_sync)
    assert not asks_about_gaps(replace(out_of_sync, eligible_leader_replicas=(BrokerId(1),)))
    assert not asks_about_gaps(out_of_sync)
    assert asks_about_gaps(image(leader=2, isr=(2,), epoch=1))


def test_kip_320_a_consumer_is_not_sent_back_to_where_compaction_has_left_nothing() -> None:
    large = replace(COMPACTED, segment_bytes=3600)  # an empty batch at the end of each segment would show the epoch
    first, disk = CleanedDisk(config=large), CleanedDisk(config=large)
    for epoch in range(3):
        first.log.assign_epoch(LeaderEpoch(epoch), first.log.log_end_offset)
        for index in range(10):
            append_keyed(first.log, (b"%d-%d" % (min(epoch, 1), index), b"%d" % epoch * 40), epoch=epoch)
    for _ in range(20):
        append_keyed(first.log, (b"filler", b"x" * 40), epoch=2)
    assert first.clean()
    assert {record.offset for record in records(first.log)}.isdisjoint(range(10, 20))
    copy(follower_of(disk, 2), leader_of(first, 2))
    leader = leader_of(disk, 3)
    assert disk.log.end_offset_for_epoch(LeaderEpoch(1)) == (0, 10)

    def diverging(offset: int, epoch: int) -> object:
        return _divergence(
            leader,
            PartitionFetch("topic", TOPIC_ID, 0, None, Offset(offset), 1000, last_fetched_epoch=LeaderEpoch(epoch)),
        )

    assert diverging(20, 1) is None
    assert diverging(21, 1) == (0, 10)


def test_a_follower_that_copies_a_log_that_grows_waits_for_the_disk_only_where_its_leader_has_cleaned(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each chunk comes with a new high watermark, and each lacks records."""
    monkeypatch.setattr(leader_session, "PARTITION_BYTES_MAX", 300)
    large = replace(COMPACTED, segment_bytes=1 << 20)
    first, disk = CleanedDisk(), CleanedDisk(config=large)
    for index in range(60):
        append_keyed(first.log, (b"key-%d" % index, b"%d" % index * 20), (b"last", b"%d" % index))
    assert first.clean()
    leader, follower = leader_of(first, 0), follower_of(disk, 0)
    syncs = []

    def grow() -> None:
        syncs.append(disk.disk.syncs)
        if len(syncs) < 10:
            append_keyed(first.log, (b"late", b"1"))
            assert leader.leader is not None
            leader.leader.state.high_watermark = first.log.log_end_offset

    copy(follower, leader, meanwhile=grow)
    assert records(disk.log) == records(first.log)
    assert syncs[9] == syncs[0] > 0


def leader_of(disk: CleanedDisk, epoch: int) -> Partition:
    """Broker 2, which leads alone."""
    partition = Partition(
        Host(BrokerId(2)),
        topic="topic",
        topic_id_partition=KEY,
        log=disk.log,
        high_watermark=disk.log.log_end_offset,
        config=TopicConfig.resolve({"cleanup.policy": "compact"}),
    )
    partition.lead(image(leader=2, isr=(2,), epoch=epoch), 0)
    return partition


@pytest.mark.rules("12")
@pytest.mark.parametrize("elections", [0, 1], ids=["at once", "after a clean election"])
@pytest.mark.parametrize("restart", [False, True], ids=["as it is", "restarted"])
def test_a_follower_that_joined_when_all_was_deleted_lacks_what_an_unclean_leader_wrote(
    restart: bool, elections: int
) -> None:
    disk, first, second, behind = (CleanedDisk() for _ in range(4))
    for log, count in ((first.log, 50), (second.log, 50), (behind.log, 30)):
        for index in range(count):
            append_keyed(log, (b"key", b"%d" % index))
    first.log.advance_log_start_to(first.log.log_end_offset)
    partition = follower_of(disk, 1)
    copy(partition, leader_of(first, 1))
    if elections:  # the high watermark of a leader that does not know of the deletion
        partition.follow(image(leader=2, isr=(2, 1), epoch=2))
        copy(partition, leader_of(second, 2))
    assert (disk.log.log_start_offset, disk.log.log_end_offset) == (50, 50)
    if restart:
        disk = disk.restarted(clean=True)
    leader = leader_of(behind, 3)
    for index in range(30):
        append_keyed(behind.log, (b"new-%d" % index, b"%d" % index), epoch=3)
    partition = follower_of(disk, 3)
    copy(partition, leader)
    assert records(disk.log) == records(behind.log)


@pytest.mark.rules("2")
def test_what_was_never_committed_stays_hidden_behind_deleted_records_also_after_a_kill() -> None:
    """An old leader's log ends where the new one's begins, so nothing shows that the two had diverged before."""
    disk, second = CleanedDisk(), CleanedDisk()
    for index in range(5):
        append_keyed(disk.log, (b"lost", b"%d" % index))
        append_keyed(second.log, (b"acked", b"%d" % index), epoch=1)
    second.log.advance_log_start_to(Offset(5))
    copy(follower_of(disk, 2), leader_of(second, 2))
    disk = disk.restarted()
    assert (disk.log.log_start_offset, disk.log.log_end_offset) == (5, 5)


def test_an_old_leader_that_ends_within_a_batch_of_which_the_begin_was_deleted_goes_on_with_the_rest() -> None:
    disk, second = CleanedDisk(), CleanedDisk()
    for index in range(3):
        append_keyed(disk.log, (b"lost", b"%d" % index))
    append_keyed(second.log, *((b"acked", b"%d" % index) for index in range(4)), epoch=1)
    second.log.advance_log_start_to(Offset(3))
    copy(follower_of(disk, 1), leader_of(second, 1))
    assert records(disk.log) == records(second.log)
    assert [record.offset for record in records(disk.log)] == [3]


def copy(
    follower: Partition,
    leader: Partition,
    meanwhile: Callable[[], None] = lambda: None,
    *,
    bytes_max: int | None = None,
) -> None:
    """Copies until the leader has nothing more, or has sent a limit. `meanwhile` is called after each answer."""
    asking = FollowerSession(BrokerId(1), BrokerId(2), Random(1))
    asking.partitions[follower.key] = follower
    answering = LeaderSession(
        BrokerId(1),
        BrokerEpoch(1),
        partitions={leader.key: leader},
        clock=Host().clock,
        wake=lambda: None,
        wake_later=lambda _: None,
    )
    answering.receive(asking.request(BrokerEpoch(1), [follower.key], credit_bytes=1 << 20))
    while (response := answering.next_response()) is not None:
        received = asking.receive(ReplicaFetchResponse.FromString(response))
        assert not received.ask_later
        meanwhile()
        if bytes_max is not None and follower.log.size_bytes >= bytes_max:
            return
        ask = received.ask or [follower.key]  # it also asks again after it has waited for a checkpoint
        answering.receive(asking.request(BrokerEpoch(1), ask, received.credit_bytes))


def truncate_after_checkpoint(partition: Partition, diverging: ReplicaPartitionData) -> None:
    """Gives a follower the same answer twice, because it first waits for a checkpoint."""
    assert partition.apply_leader_response(diverging) == Discard()
    partition.apply_leader_response(diverging)
