"""Replicas repair each other: replica managers over real logs and the real controller decisions, in virtual time."""

import asyncio
import errno

import pytest
from harness.damaged_replicas import COUNT, SIZE, Replicas, simulated
from klamm.broker.replication.problems import ProblemKind
from klamm.proto.errors import ErrorCode, PolicyViolationError
from klamm.proto.identifiers import BrokerId

pytestmark = pytest.mark.job("slow")


@pytest.mark.rules("39")
@pytest.mark.mutant("repair_from_leader_alone")
def test_a_range_is_put_together_from_peers_that_are_damaged_themselves() -> None:
    async def test(replicas: Replicas) -> None:
        intact = bytes(replicas.file(1))
        replicas.damage(1, 3, 4, 5)
        replicas.damage(2, 3, 5)
        replicas.damage(3, 4)
        assert await replicas.offsets() == [0, 1, 2]
        assert (await replicas.fetch(3)).error is ErrorCode.KAFKA_STORAGE_ERROR
        await asyncio.sleep(0)  # the replica hears of it in the next iteration
        assert replicas.problems(1) == [ProblemKind.DAMAGED]
        assert await replicas.offsets(6) == [6, 7, 8, 9]
        await replicas.world.until(lambda: all(replicas.file(number) == intact for number in (1, 2, 3)))
        await replicas.world.until(lambda: not any(replicas.problems(number) for number in (1, 2, 3)))
        assert replicas.world.partition("t", 0).partition_epoch == 0, "neither the leader nor the ISR has changed"
        assert replicas[1].host.problems.event_bytes[ProblemKind.REPAIRED] == 3 * SIZE

    simulated(test)


@pytest.mark.rules("39")
def test_the_scrub_finds_a_flipped_bit_on_a_follower() -> None:
    async def test(replicas: Replicas) -> None:
        replicas.damage(2, 4)
        await replicas.world.until(lambda: replicas.file(2) == replicas.file(1))

    simulated(test)


@pytest.mark.rules("39")
def test_without_an_intact_copy_consumers_get_an_error_until_the_operator_gives_the_range_up() -> None:
    async def test(replicas: Replicas) -> None:
        replicas.damage(1, 3, 4, 5)
        replicas.damage(2, 4)
        await replicas.fetch(3)
        await replicas.world.until(lambda: replicas.problems(1) == replicas.problems(2) == [ProblemKind.UNREPAIRABLE])
        assert (await replicas.fetch(4)).error is ErrorCode.CORRUPT_MESSAGE
        assert await replicas.produce() is ErrorCode.NONE
        await asyncio.sleep(30)
        assert replicas.world.partition("t", 0).partition_epoch == 0, "no replica is better than the leader"
        assert await replicas.manager(1).repairs.give_up(replicas[1], force=False) == [(4, 5)]
        assert await replicas.offsets() == [0, 1, 2, 3, 5, 6, 7, 8, 9, 10]
        await replicas.world.until(lambda: not replicas.problems(1) and not replicas.problems(2))
        assert replicas.file(2) == replicas.file(1)
        assert "given up" in replicas[2].host.problems.summary().events[-1].message, "it must not claim a copy"

    simulated(test, (1, 2))


@pytest.mark.rules("39")
def test_nothing_is_given_up_while_a_replica_that_may_have_it_is_silent() -> None:
    async def test(replicas: Replicas) -> None:
        replicas.world.break_link(1, 2, break_streams=True)
        replicas.damage(1, 3)
        await replicas.fetch(3)
        await asyncio.sleep(5)
        assert (await replicas.fetch(3)).error is ErrorCode.KAFKA_STORAGE_ERROR
        assert "waits for broker 2" in replicas[1].host.problems.current()[0].message
        repairs = replicas.manager(1).repairs
        with pytest.raises(PolicyViolationError, match="no answer from broker 2"):
            await repairs.give_up(replicas[1], force=False)
        assert await repairs.give_up(replicas[1], force=True) == [(3, 4)]

    simulated(test, (1, 2))


@pytest.mark.rules("39")
def test_a_leader_that_cannot_write_its_repair_hands_over_to_an_intact_replica_and_stays_in_sync() -> None:
    async def test(replicas: Replicas) -> None:
        for number in (1, 2):
            disk = replicas.world.brokers[BrokerId(number)].disk
            disk.fail_sector(f"/broker-{number}/t-0/{0:020d}.log", 0, 10)
            for _ in range(100):
                disk.fail_next("open", errno.EROFS, path_end=".log.tmp")
        await replicas.fetch(0)
        await replicas.world.until(lambda: replicas[3].leader is not None)
        await asyncio.sleep(30)
        image = replicas.world.partition("t", 0)
        assert (image.leader, image.leader_epoch, len(image.isr)) == (3, 1, 3)
        assert await replicas.offsets(number=3) == list(range(COUNT))
        assert "cannot write" in replicas[1].host.problems.current()[0].message
        replicas.world.brokers[BrokerId(1)].disk.heal()
        await replicas.world.until(lambda: not replicas.problems(1))

    simulated(test)


@pytest.mark.rules("39")
def test_a_damaged_batch_that_no_follower_has_yet_goes_with_the_leadership() -> None:
    async def test(replicas: Replicas) -> None:
        assert await replicas.produce(acks=0) is ErrorCode.NONE
        replicas.damage(1, COUNT)
        await replicas.world.until(lambda: replicas[2].leader is not None)
        await replicas.world.until(lambda: not replicas.problems(1))
        assert await replicas.produce(2) is ErrorCode.NONE
        assert replicas.file(1) == replicas.file(2)

    simulated(test)


def test_a_follower_that_needs_what_its_leader_lacks_waits_for_the_repair() -> None:
    async def test(replicas: Replicas) -> None:
        replicas.world.break_link(1, 3, break_streams=True)
        await replicas.world.until(lambda: replicas[1].leader is not None)
        await replicas.produce()
        await replicas.world.until(lambda: replicas[1].high_watermark == COUNT + 1)
        replicas.damage(1, COUNT)
        replicas.world.reconnect_all()
        await replicas.world.until(lambda: replicas.file(1) == replicas.file(2) == replicas.file(3))
        assert replicas.world.partition("t", 0).leader_epoch == 0

    simulated(test)


async def _restart_without_epochs(replicas: Replicas, offset: int, *, has_header: bool) -> None:
    """Broker 2 leads again, with a damaged batch and without its epoch checkpoint. Then broker 1 returns."""
    world, second = replicas.world, replicas.world.brokers[BrokerId(2)]
    await asyncio.sleep(6)  # the folder's checkpoint is written every five seconds
    await second.kill()
    replicas.damage(2, offset)
    if not has_header:
        replicas.file(2)[offset * SIZE : (offset + 1) * SIZE] = bytes(SIZE)
    del second.disk.files["/broker-2/t-0/leader-epoch-checkpoint"]
    await second.start()
    await world.until(lambda: replicas.leads(2))
    await world.brokers[BrokerId(1)].start()
    await asyncio.sleep(30)


@pytest.mark.rules("39")
@pytest.mark.parametrize("later_epochs", [1, 2])
@pytest.mark.parametrize("has_header", [True, False], ids=["its header is left", "nothing is left"])
def test_damage_before_a_new_epoch_does_not_cost_the_only_intact_copy(has_header: bool, later_epochs: int) -> None:
    """Without its epoch checkpoint, only the header of the damaged batch tells the leader where the old epoch ends."""

    async def test(replicas: Replicas) -> None:
        world, old = replicas.world, bytes(replicas.file(1))
        await world.brokers[BrokerId(1)].kill()
        await _append_in_new_epochs(replicas, [3] * later_epochs)
        await _restart_without_epochs(replicas, COUNT - 1, has_header=has_header)
        assert replicas.file(1).startswith(old)
        if has_header:
            leader = world.partition("t", 0).leader or 0
            assert await replicas.offsets(0, leader) == list(range(COUNT + 3 * later_epochs))
            assert replicas.file(1) == replicas.file(2)
        else:
            assert replicas.problems(2) == [ProblemKind.UNREPAIRABLE]

    simulated(test, (1, 2))


@pytest.mark.rules("39")
@pytest.mark.parametrize("has_header", [True, False], ids=["its header is left", "nothing is left"])
def test_a_batch_that_was_never_committed_does_not_repair_a_whole_epoch(has_header: bool) -> None:
    """The damaged batch is the only one of its epoch, so without the checkpoint no intact batch tells of that epoch."""

    async def test(replicas: Replicas) -> None:
        world = replicas.world
        world.break_link(1, 2, break_streams=True)
        assert await replicas.produce(acks=1) is ErrorCode.NONE
        never_committed = bytes(replicas.file(1)[COUNT * SIZE :])
        await world.brokers[BrokerId(1)].kill()
        world.reconnect_all()
        await _append_in_new_epochs(replicas, [1, 3])
        await _restart_without_epochs(replicas, COUNT, has_header=has_header)
        assert never_committed not in replicas.file(2)
        assert replicas.problems(2) == [ProblemKind.UNREPAIRABLE]

    simulated(test, (1, 2))


@pytest.mark.rules("37")
@pytest.mark.parametrize("hit", [2, 3])
def test_a_log_that_is_repaired_without_a_leader_is_compared_again(hit: int) -> None:
    """Until then it only guesses where an epoch began, and seems to diverge from the log of broker 1."""

    async def test(replicas: Replicas) -> None:
        world, brokers = replicas.world, [replicas.world.brokers[BrokerId(number)] for number in (1, 2, 3)]
        await asyncio.sleep(6)  # the folder's checkpoint is written every five seconds
        await brokers[0].kill()
        await _append_in_new_epochs(replicas, [3])
        await asyncio.sleep(6)
        for broker in brokers[1:]:
            await broker.kill()
        replicas.file(hit)[(COUNT - 1) * SIZE : COUNT * SIZE] = bytes(SIZE)
        del brokers[hit - 1].disk.files[f"/broker-{hit}/t-0/leader-epoch-checkpoint"]
        await world.until(lambda: world.partition("t", 0).leader is None)
        world.break_link(2, 3, break_streams=True)  # so that the logs are described before the repair
        for broker in brokers:
            await broker.start()
        await asyncio.sleep(3)
        world.reconnect_all()
        await world.until(lambda: replicas.file(1) == replicas.file(2) == replicas.file(3))
        assert await replicas.offsets(0, world.partition("t", 0).leader or 0) == list(range(COUNT + 3))

    simulated(test)


async def _append_in_new_epochs(replicas: Replicas, counts: list[int]) -> None:
    """Broker 2 takes over from broker 1, which is dead, and is restarted between the counts."""
    second = replicas.world.brokers[BrokerId(2)]
    for index, count in enumerate(counts):
        if index:
            await second.kill()
            await second.start()
        await replicas.world.until(lambda: replicas.leads(2))
        for _ in range(count):
            assert await replicas.produce(2) is ErrorCode.NONE
