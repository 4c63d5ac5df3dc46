"""Rule 41: old files are copied over a compacted log, which has since removed a record and its tombstone."""

import asyncio

import pytest
from harness.committed_reader import read_committed
from harness.compaction_story import SETTINGS, Story, told
from harness.three_replicas import led, partition, replica, topic
from klamm.broker.log.formats.state_file import Doubt

pytestmark = pytest.mark.job("recovery")


async def put_back(story: Story, number: int, copy: str, keys: int = 4, *, stops_last: bool = False) -> None:
    """Leaves the broker stopped, with the old files over its own. With more than 4 keys, the first segments are
    cleaned but not joined. `stops_last`: the others stop first, and only this one gets the key `late`.
    """
    broker, cluster = story.broker(number), story.cluster
    for index in range(12):
        story.write(b"filler-%d" % (index % keys), b"x" * 40)
    if copy == "compacted folder":
        await story.use()
    end_offset = partition(cluster, story.leader).log.log_end_offset
    await cluster.until(lambda: partition(cluster, number).log.log_end_offset == end_offset)
    assert partition(cluster, number).log.state.has_gaps == (copy == "compacted folder")
    if copy == "stopped folder":
        await broker.stop()
    old = {path: data for path, data in broker.disk.contents().items() if "/t-0/" in path}
    if copy == "stopped folder":
        await broker.start()
    story.ending_offset = story.write(b"key", None)
    for _ in range(2):
        await story.use()
    assert not story.has_ending(number)
    if stops_last:
        for other in sorted({1, 2, 3} - {number}):
            await story.broker(other).stop()
        await cluster.until(lambda: cluster.partition("t", 0).isr == (number,))
        story.write(b"late", b"value")
    await broker.stop()
    for path, data in old.items():
        if copy != "segments" or path.endswith(".log"):
            broker.disk.overwrite(path, data)


@pytest.mark.rules("41")
@pytest.mark.parametrize(
    ("copy", "keys"), [("segments", 4), ("folder", 4), ("folder", 12), ("stopped folder", 4), ("compacted folder", 4)]
)
def test_a_log_with_old_files_over_it_is_copied_again(copy: str, keys: int) -> None:
    async def test(story: Story) -> None:
        await story.begin()
        await put_back(story, 3, copy, keys)
        await story.broker(3).start()
        await story.cluster.until(lambda: replica(story.cluster, 3) is not None)
        log = partition(story.cluster, 3).log
        await story.cluster.until(lambda: not (log.state.is_in_doubt or log.damage or story.reported(3)))
        await story.check(3)

    told("deleted key", test)


@pytest.mark.rules("41")
def test_a_single_replica_keeps_old_files_that_were_put_back() -> None:
    async def test(story: Story) -> None:
        await story.begin((1,))
        await put_back(story, 1, "compacted folder")
        disk = story.broker(1).disk
        before = {path: data for path, data in disk.contents().items() if path.endswith(".log")}
        await story.broker(1).start()
        await story.cluster.until(lambda: led(story.cluster, 1))
        assert not partition(story.cluster, 1).log.state.is_in_doubt
        assert {path: data for path, data in disk.contents().items() if path.endswith(".log")} == before

    told("deleted key", test)


def damage(files: dict[str, bytes], segments: list[str], index: int, kind: str) -> dict[str, bytes | None]:
    """Returns the changes to the files by which one of the segments loses records."""
    path = segments[index]
    if kind == "another segment":
        return {path: files[segments[index + 1]]}
    if kind == "no index or summary":
        return dict.fromkeys([path, *(each for each in files if each.endswith(("index", ".summary")))])
    left = (".snapshot", ".summary") if kind == "some files left" else ()
    stem = path.removesuffix("log")
    return {each: None for each in files if each.startswith(stem) and not each.endswith(left)}


@pytest.mark.rules("39")
@pytest.mark.parametrize("kind", ["no file left", "some files left", "no index or summary", "another segment"])
def test_compacted_logs_that_have_lost_different_segments_repair_each_other(kind: str) -> None:
    async def test(story: Story) -> None:
        cluster = story.cluster
        await topic(cluster, replicas=(1, 2), **SETTINGS)
        for index in range(15):  # compaction removes none of these
            story.write(b"unique-%d" % index, b"x" * 40)
        story.write(b"key", b"old")
        story.ending_offset = story.write(b"key", None)
        for _ in range(2):
            await story.use()
        assert not story.has_ending(1)
        expected = [each for each in read_committed(partition(cluster, 1).log, 0) if each.key.startswith(b"unique")]
        for number, index in ((2, 3), (1, 1)):
            broker, segments = story.broker(number), [each.path for each in partition(cluster, number).log.segments]
            await broker.stop()
            for path, data in damage(broker.disk.contents(), segments, index, kind).items():
                broker.disk.overwrite(path, data)
        for number in (1, 2):
            await story.broker(number).start()
        await cluster.until(lambda: led(cluster, 1) or led(cluster, 2))
        await cluster.until(lambda: all(replica(cluster, each) for each in (1, 2)))
        await cluster.until(lambda: not any(partition(cluster, each).log.damage for each in (1, 2)))
        for number in (1, 2):
            assert set(story.reported(number)) <= {"SET_ASIDE"}
            assert list(read_committed(partition(cluster, number).log, 0))[: len(expected)] == expected

    told("deleted key", test)


async def with_rot_on_the_leader(story: Story, copy: str) -> list[bytes]:
    """Two replicas. The follower is stopped and has old files; the leader does not know that its first segment, with
    the keys that are returned, is damaged.
    """
    await topic(story.cluster, replicas=(1, 2), **SETTINGS)
    keys = [b"unique-%d" % index for index in range(6)]
    for key in keys:
        story.write(key, b"x" * 40)
    story.write(b"key", b"old")
    await put_back(story, 2, copy)
    story.broker(1).disk.flip_bit(partition(story.cluster, 1).log.segments.containing(0).path, 70 * 8)
    return keys


@pytest.mark.rules("39")
@pytest.mark.parametrize("copy", ["segments", "folder", "compacted folder"])
def test_a_leader_reads_its_log_before_a_follower_gives_up_the_only_other_copy(copy: str) -> None:
    async def test(story: Story) -> None:
        keys = await with_rot_on_the_leader(story, copy)
        await story.broker(2).start()
        await story.cluster.until(lambda: replica(story.cluster, 2) is not None)
        await story.cluster.until(lambda: 2 in story.cluster.partition("t", 0).isr and not story.reported(2))
        await story.check(2)
        for number in (1, 2):
            assert [each.key for each in read_committed(partition(story.cluster, number).log, 0)][: len(keys)] == keys

    told("deleted key", test)


@pytest.mark.rules("41")
def test_a_copy_that_may_bring_keys_back_is_named_and_taken_only_on_the_operators_word() -> None:
    async def test(story: Story) -> None:
        cluster = story.cluster
        await story.begin((1, 2))
        await put_back(story, 2, "folder")
        leader = partition(cluster, 1)
        story.broker(1).disk.flip_bit(leader.log.segments.containing(0).path, 30 * 8)
        await story.broker(2).start()
        await cluster.until(lambda: "UNREPAIRABLE" in story.reported(1))
        assert "the copy on broker 2 may have records" in leader.host.problems.current()[0].message
        assert not [path for path in story.broker(2).disk.contents() if "stray" in path]

    told("deleted key", test)


@pytest.mark.rules("39")
def test_a_leader_does_not_wait_to_hand_over_to_a_replica_that_is_not_in_sync() -> None:
    async def test(story: Story) -> None:
        cluster = story.cluster
        await story.begin((1, 2))
        for index in range(12):
            story.write(b"filler-%d" % (index % 4), b"x" * 40)
        await cluster.until(lambda: partition(cluster, 2).log.log_end_offset == 13)
        await story.broker(2).stop()
        old_copy = story.broker(2).disk.copy()
        await story.broker(2).start()
        await story.end()
        await story.broker(2).stop()
        story.broker(2).disk = old_copy
        story.broker(1).disk.flip_bit(partition(cluster, 1).log.segments.containing(0).path, 30 * 8)
        await story.broker(2).start()
        await cluster.until(lambda: "UNREPAIRABLE" in story.reported(1))
        assert "the copy on broker 2" in partition(cluster, 1).host.problems.current()[0].message

    told("deleted key", test)


@pytest.mark.rules("41")
@pytest.mark.parametrize("copy", ["segments", "folder", "compacted folder"])
def test_old_files_under_the_longest_log_lead_only_until_another_replica_has_its_end(copy: str) -> None:
    async def test(story: Story) -> None:
        cluster = story.cluster
        await story.begin(**{"min.insync.replicas": "1"})
        await put_back(story, 1, copy, stops_last=True)
        for number in (1, 2, 3):
            await story.broker(number).start()
        await cluster.until(lambda: led(cluster, 2) or led(cluster, 3))
        log = partition(cluster, 1).log
        await cluster.until(lambda: not (log.state.is_in_doubt or log.damage or story.reported(1)))
        for number in (1, 2, 3):
            await story.check(number)
            assert b"late" in [each.key for each in read_committed(partition(cluster, number).log, 0)]

    told("deleted key", test)


@pytest.mark.rules("41")
def test_old_files_under_every_log_stay() -> None:
    async def test(story: Story) -> None:
        cluster = story.cluster
        await story.begin((1, 2))
        for number in (1, 2):
            state = partition(cluster, number).log.state
            state.store_if_space(state.stored._replace(doubt=Doubt.STALE_SEGMENTS))
            await story.broker(number).stop()
        for number in (1, 2):
            await story.broker(number).start()
        await cluster.until(lambda: all(replica(cluster, each) for each in (1, 2)))
        await cluster.until(lambda: not any(partition(cluster, each).log.state.is_in_doubt for each in (1, 2)))
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 2)
        for number in (1, 2):
            assert not story.reported(number)
            assert partition(cluster, number).log.log_end_offset == 1

    told("deleted key", test)


@pytest.mark.rules("41")
def test_a_full_copy_of_a_log_with_old_files_does_not_take_over() -> None:
    async def test(story: Story) -> None:
        cluster = story.cluster
        await story.begin(**{"min.insync.replicas": "1"})
        for number in (2, 3):
            await story.broker(number).stop()
        await cluster.until(lambda: cluster.partition("t", 0).isr == (1,))
        story.write(b"late", b"value")
        state = partition(cluster, 1).log.state
        state.store_if_space(state.stored._replace(doubt=Doubt.STALE_SEGMENTS))
        await story.broker(1).stop()
        story.broker(2).disk.lose_folder("/broker-2/t-0")
        for number in (1, 2):
            await story.broker(number).start()
        await cluster.until(lambda: led(cluster, 1) and 2 in cluster.partition("t", 0).isr)
        await asyncio.sleep(30)  # simulated time, in which a hand-over would come
        assert led(cluster, 1)
        assert story.reported(1) == ["LOG_OUTDATED"], "deleted keys may be read, and the status says so"
        await story.broker(3).start()
        await cluster.until(lambda: led(cluster, 3))

    told("deleted key", test)
