"""Replicas of a compacted topic that are away, new, or old copies, while tombstones and markers come and go."""

import asyncio
from typing import Any
from unittest.mock import patch

import pytest
from harness.compaction_story import Story, told
from harness.keyed_logs import CleanedDisk, append_keyed
from harness.three_replicas import isolate, led, partition, replica
from klamm.broker.log.errors import LogCorruptError
from klamm.broker.log.formats.state_file import STATE_FILE
from klamm.broker.log.log_table import UNREPLICATED
from klamm.broker.log.upkeep.compaction.cleaning import CleanedBytes, Cleaning
from klamm.broker.replication.rules.removals import Front, may_join
from klamm.broker.replication.streams import leader_session
from klamm.proto.identifiers import Offset

pytestmark = pytest.mark.job("slow")


every_form = pytest.mark.parametrize("form", ["deleted key", "aborted record", "open transaction"])


@pytest.mark.rules("41")
@every_form
def test_tombstones_and_markers_wait_for_a_replica_that_is_away(form: str, caplog: pytest.LogCaptureFixture) -> None:
    async def test(story: Story) -> None:
        await story.begin()
        await story.broker(3).stop()
        await story.end()
        assert story.reported(1) == ["COMPACTION_WAITS"]
        await story.broker(1).stop()  # the next leader has never heard from it
        await story.broker(1).start()
        await story.cluster.until(lambda: led(story.cluster, 2))
        await story.use()
        assert (story.has_ending(1), story.has_ending(2)) == (True, True)
        await story.broker(3).start()
        await story.check(3)
        await story.use()
        assert not story.reported(2)
        assert (story.has_ending(1), story.has_ending(2)) == (False, False)

    told(form, test)
    assert "recopy_started" not in caplog.text


@pytest.mark.rules("41")
def test_tombstones_and_markers_wait_for_a_replica_that_copies_and_does_not_compact() -> None:
    async def test(story: Story) -> None:
        await story.begin()
        partition(story.cluster, 3).log.compaction.uncleanable = "it is switched off"
        await story.end()
        assert (story.has_ending(1), story.has_ending(2), story.reported(1)) == (True, True, ["COMPACTION_WAITS"])
        story.cluster.reassign("t", 0, [1, 2])
        await story.cluster.until(lambda: not story.reported(story.leader))
        await story.use()
        assert not story.has_ending(1)

    told("deleted key", test)


@pytest.mark.rules("41")
@pytest.mark.parametrize(
    ("form", "marks"),
    [("deleted key", None), ("aborted record", b"1 0\ncrc32c 00000000\n"), ("open transaction", b"")],
    ids=["deleted key", "aborted record, damaged marks", "open transaction, no marks"],
)
def test_an_old_copy_of_a_folder_is_copied_again(form: str, marks: bytes | None) -> None:
    async def test(story: Story) -> None:
        await story.begin()
        await story.broker(3).stop()
        old_copy = story.broker(3).disk.copy()
        await story.broker(3).start()
        await story.end()
        assert not story.has_ending(1)
        for number in (3, 2, 1):
            await story.broker(number).stop()
            await asyncio.sleep(0.2)
        story.broker(3).disk = old_copy
        for number in (1, 2):
            if marks is not None:
                story.broker(number).disk.overwrite(f"/broker-{number}/t-0/{STATE_FILE}", marks or None)
            await story.broker(number).start()
        await story.cluster.until(lambda: led(story.cluster, 1) or led(story.cluster, 2))
        await story.broker(3).start()
        await story.check(3)
        kept = [data for path, data in old_copy.contents().items() if "stray" in path and path.endswith(".log")]
        assert [b"old" in data for data in kept] == [True], "its log was set aside first"

    told(form, test)


@pytest.mark.rules("41")
def test_an_old_copy_that_counts_as_in_sync_leaves_the_isr_before_it_is_emptied() -> None:
    async def test(story: Story) -> None:
        await story.begin()
        await story.end()
        follower = partition(story.cluster, 3)
        start_over, was_electable = follower.log.truncate_fully_and_start_at, []

        def watched(offset: Offset) -> None:
            was_electable.append(3 in story.cluster.partition("t", 0).isr)
            start_over(offset)

        start_over(Offset(0))
        append_keyed(follower.log, (b"key", b"old"))
        follower.state.set_high_watermark(Offset(1))
        follower.compaction.begin_epoch(leads=False)
        follower.fetch_again()
        with patch.object(follower.log, "truncate_fully_and_start_at", watched):
            await story.cluster.until(lambda: was_electable, 0.5)
        assert was_electable == [False]
        await story.check(3)

    told("deleted key", test)


@pytest.mark.rules("41")
def test_a_new_replica_goes_on_copying_from_the_next_leader(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def test(story: Story) -> None:
        cluster = story.cluster
        await story.begin(replicas=(1, 2))
        for number in range(20):
            story.write(b"kept-%d" % number, b"value")
        await story.end()
        assert not story.has_ending(2)
        monkeypatch.setattr(leader_session, "PARTITION_BYTES_MAX", 1)
        cluster.delays_ms = (10.0,)
        cluster.reassign("t", 0, [1, 2, 3])
        await cluster.until(lambda: replica(cluster, 3) and partition(cluster, 3).log.log_end_offset > 3)
        isolate(cluster, 3, 1)
        assert partition(cluster, 3).log.log_end_offset < story.ending_offset
        await story.broker(1).stop()
        await cluster.until(lambda: led(cluster, 2))
        await story.check(3)
        assert partition(cluster, 3).log.state.removed_below > story.ending_offset, "for those that copy from it"

    told("deleted key", test)
    assert "recopy_started" not in caplog.text


async def with_one_behind(story: Story, number: int) -> None:
    """All have the whole log. The others have removed the ending, as if this replica had once been compacted too."""
    await story.begin()
    for each in {1, 2, 3} - {number}:
        replica = partition(story.cluster, each)
        replica.limits = lambda **_: UNREPLICATED
    partition(story.cluster, number).log.compaction.uncleanable = "not yet"
    for index in range(12):
        story.write(b"kept-%d" % index, b"value")
    await story.end()
    assert [story.has_ending(each) for each in (1, 2, 3)] == [each == number for each in (1, 2, 3)]


def damage(story: Story, number: int, offset: int) -> None:
    """Flips a bit in the first batch from this offset on, and has a read find it."""
    log = partition(story.cluster, number).log
    segment = log.segments.containing(offset)
    position = next(at for at, header in segment.headers() if header.base_offset >= offset)
    story.broker(number).disk.flip_bit(segment.path, (position + 30) * 8)
    with pytest.raises(LogCorruptError):
        log.read(Offset(offset), max_bytes=1, end_offset=log.log_end_offset)


@pytest.mark.rules("41")
@every_form
@pytest.mark.parametrize("number", [1, 3], ids=["the leader", "a follower"])
def test_a_damaged_ending_is_not_replaced_by_the_gap_of_a_peer(form: str, number: int) -> None:
    async def test(story: Story) -> None:
        await with_one_behind(story, number)
        damage(story, number, story.ending_offset)
        await asyncio.sleep(0)  # the replica hears of it in the next iteration
        assert story.reported(number)
        await story.cluster.until(lambda: not story.reported(number))
        await story.check(number)

    told(form, test)


@pytest.mark.rules("41")
@every_form
def test_a_repair_does_not_bring_back_what_a_removed_ending_stood_for(form: str) -> None:
    async def test(story: Story) -> None:
        await with_one_behind(story, 2)  # it is asked first
        damage(story, 3, 0)
        await story.cluster.until(lambda: not partition(story.cluster, 3).log.damage)
        await story.check(3)
        assert 3 in story.cluster.partition("t", 0).isr and story.cluster.partition("t", 0).leader_epoch == 0

    told(form, test)


@pytest.mark.rules("41")
def test_a_compaction_is_dropped_if_a_replica_has_fallen_behind_since_it_began(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = CleanedDisk()
    append_keyed(disk.log, (b"key", None))
    answers: list[int] = []  # when a compaction begins, and before it removes anything
    disk.manager.logs.attach_replicas(lambda _: UNREPLICATED._replace(removable_below=answers[0]), None)
    clean = Cleaning.clean

    def clean_meanwhile(*arguments: Any) -> CleanedBytes:
        answers[0] = answers[1]
        return clean(*arguments)

    monkeypatch.setattr(Cleaning, "clean", clean_meanwhile)
    for answers[:], expected in (([0, 0], True), ([1, 0], False), ([1, 1], True)):
        for index in range(20):
            append_keyed(disk.log, (b"other", b"%d" % index * 20))
        assert disk.log.state.removed_below == 0
        assert disk.clean() is expected
        disk.clock.advance(disk.config.delete_retention_ms)
    assert disk.restarted().log.state.removed_below == 1


@pytest.mark.rules("41")
@pytest.mark.parametrize(
    ("front", "expected"),
    [
        (Front(10, 0, True), True),
        (Front(9, 0, False), False),
        (Front(9, 9, False), False),
        (Front(5, 10, False), True),
        (Front(5, 10, True), False),
    ],
)
def test_a_front_must_not_need_what_the_rest_has_lost(front: Front, expected: bool) -> None:
    assert may_join(front, removed_below=10) is expected
