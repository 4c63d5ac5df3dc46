"""Groups that move from the classic protocol to that of KIP-848 and back while they have members."""

import asyncio
import random
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import replace
from typing import Any

import pytest
from harness.coordinator import CoordinatorUnderTest, commit_request
from harness.group_clients import GROUP, ClassicClient, Client, ConsumerClient, CooperativeClient
from harness.virtual_loop import run_virtual
from klamm.broker.groups.group_config import ConsumerGroupConfig, GroupConfig, MigrationPolicy
from klamm.broker.groups.group_request import GroupState, GroupType, JoinResult, SyncRequest
from klamm.proto.consumer_protocol import ConsumerProtocolAssignment
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicPartition

NONE = ErrorCode.NONE
EVERYTHING = frozenset(TopicPartition("t", number) for number in range(8))


def run(scenario: Callable[[CoordinatorUnderTest], Coroutine[Any, Any, None]], **options: Any) -> None:
    async def main(loop: Any) -> None:
        async with CoordinatorUnderTest(loop, topics={"t": 8}, **options) as coordinator:
            await scenario(coordinator)

    run_virtual(main)


def policy(value: MigrationPolicy, **changes: Any) -> GroupConfig:
    return GroupConfig(consumer=ConsumerGroupConfig(migration_policy=value, **changes))


async def until_shared_out(*clients: Client, seconds: float = 60) -> None:
    """Waits until all partitions are read, each by one client, and nobody has too few. No partition has two readers at
    any time (rule 22)."""
    for _ in range(int(seconds * 20)):
        owned = [one for client in clients for one in client.owned]
        assert len(owned) == len(set(owned)), [sorted(client.owned) for client in clients]
        if set(owned) == EVERYTHING and all(len(client.owned) >= 8 // len(clients) for client in clients):
            return
        await asyncio.sleep(0.05)
    raise AssertionError([sorted(client.owned) for client in clients])


async def started(under_test: CoordinatorUnderTest, *kinds: type[Client], **fields: Any) -> list[Client]:
    clients = [kind(under_test, **fields) for kind in kinds]
    for client in clients:
        client.start()
    await until_shared_out(*clients)
    return clients


def sync_of(client: ClassicClient, joined: JoinResult, shares: Mapping[str, bytes]) -> SyncRequest:
    return SyncRequest(
        GROUP, client.epoch, client.member_id, client.instance_id, joined.protocol_type, joined.protocol_name, shares
    )


async def group_type(under_test: CoordinatorUnderTest) -> tuple[GroupType, GroupState]:
    error, (group,) = await under_test.coordinator.list_groups((), ())
    assert error is NONE
    return group.type, group.state


async def stop(clients: Sequence[Client]) -> None:
    for client in clients:
        await client.kill()


@pytest.mark.parametrize("classic", [ClassicClient, CooperativeClient])
@pytest.mark.parametrize("failovers", [False, True])
def test_a_group_rolls_over_and_back_member_by_member(classic: type[Client], failovers: bool) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        clients = await started(under_test, classic, classic, classic)
        everybody = [*clients]
        for kind in (ConsumerClient, classic):
            for place in range(3):
                await clients[place].close()
                clients[place] = kind(under_test)
                clients[place].start()
                everybody.append(clients[place])
                if failovers:
                    await asyncio.sleep(0.7 * place)
                    await under_test.failover()
                await until_shared_out(*clients)
            expected = GroupType.CLASSIC if kind is classic else GroupType.CONSUMER
            await asyncio.sleep(5)
            assert await group_type(under_test) == (expected, GroupState.STABLE)
            await under_test.failover()
            assert await group_type(under_test) == (expected, GroupState.STABLE)
        if not failovers:
            assert sum(client.losses for client in everybody) == 0
        await stop(clients)

    run(scenario)


@pytest.mark.parametrize("classic", [ClassicClient, CooperativeClient])
def test_static_members_roll_over_and_back_in_place(classic: type[Client]) -> None:
    """The partitions of a static member wait for it, whatever protocol it comes back with."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        clients: list[Client] = [classic(under_test, instance_id=f"i{number}") for number in range(3)]
        for client in clients:
            client.start()
        await until_shared_out(*clients)
        for kind in (ConsumerClient, classic):
            for place in range(3):
                before = clients[place].owned
                others = [client for client in clients if client is not clients[place]]
                epochs = [client.epoch for client in others]
                await clients[place].close()
                clients[place] = kind(under_test, instance_id=f"i{place}")
                clients[place].start()
                await until_shared_out(*clients)
                assert clients[place].owned == before
                await asyncio.sleep(5)
                assert [client.epoch for client in others] == epochs, "nobody else had to do anything"
            expected = GroupType.CLASSIC if kind is classic else GroupType.CONSUMER
            assert await group_type(under_test) == (expected, GroupState.STABLE)
            await under_test.failover()
            await asyncio.sleep(5)
            await until_shared_out(*clients)
        await stop(clients)

    run(scenario)


@pytest.mark.parametrize("supports_skipping_assignment", [True, False])
def test_the_static_member_that_ends_the_migration_knows_that_it_leads(supports_skipping_assignment: bool) -> None:
    """In a classic group only the leader looks for new partitions."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        clients: list[Client] = [ClassicClient(under_test, instance_id=f"i{number}") for number in range(3)]
        for client in clients:
            client.start()
        await until_shared_out(*clients)
        await clients[1].close()
        clients[1] = ConsumerClient(under_test, instance_id="i1")
        clients[1].start()
        await until_shared_out(*clients)
        await clients[1].close()
        back = ClassicClient(under_test, instance_id="i1")
        request = replace(back.join_request(), supports_skipping_assignment=supports_skipping_assignment)
        joined = await under_test.coordinator.join(request)
        assert (joined.error, joined.leader, len(joined.members)) == (NONE, joined.member_id, 3)
        assert joined.skip_assignment == supports_skipping_assignment
        assert (await group_type(under_test))[0] is GroupType.CLASSIC
        await stop(clients)

    run(scenario)


def test_all_partitions_are_read_after_a_failover_right_behind_the_downgrade() -> None:
    """The record of the classic group must not look like a stable group that has lost a member's partitions."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        clients = await started(under_test, ClassicClient, ClassicClient, ConsumerClient)
        await clients.pop().close()
        assert await group_type(under_test) == (GroupType.CLASSIC, GroupState.PREPARING_REBALANCE)
        await under_test.failover()
        await until_shared_out(*clients)
        await stop(clients)

    run(scenario)


def test_members_of_the_classic_protocol_are_removed_when_they_fall_silent() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        clients = await started(under_test, ClassicClient, ClassicClient, ConsumerClient)
        await clients.pop(0).kill()
        await until_shared_out(*clients)
        await clients.pop(0).kill()
        await until_shared_out(*clients)
        assert await group_type(under_test) == (GroupType.CONSUMER, GroupState.STABLE)
        await stop(clients)

    run(scenario)


@pytest.mark.parametrize("joins_again", [False, True])
def test_a_member_that_only_sends_heartbeats_is_removed_after_its_rebalance_time_out(joins_again: bool) -> None:
    """It is told to join again, or it has joined and never asks for its assignment."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        stubborn, consumer = await started(under_test, ClassicClient, ConsumerClient)
        assert isinstance(stubborn, ClassicClient) and stubborn.task is not None
        stubborn.task.cancel()
        another = ConsumerClient(under_test)
        another.start()
        await asyncio.sleep(1)
        assert stubborn.beat() is ErrorCode.REBALANCE_IN_PROGRESS
        if joins_again:
            stubborn.owned = frozenset()
            joined = await under_test.coordinator.join(stubborn.join_request())
            stubborn.epoch = joined.generation_id
        for _ in range(19):
            assert stubborn.beat() is (NONE if joins_again else ErrorCode.REBALANCE_IN_PROGRESS)
            await asyncio.sleep(1)
        await asyncio.sleep(2)
        assert stubborn.beat() is ErrorCode.UNKNOWN_MEMBER_ID
        stubborn.owned = frozenset()
        await until_shared_out(consumer, another)
        await stop([consumer, another])

    run(scenario)


def test_clients_that_wait_in_the_classic_group_must_join_the_new_one() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        (first,) = await started(under_test, ClassicClient)
        assert first.task is not None
        first.task.cancel()
        new, newer = ClassicClient(under_test), ClassicClient(under_test)
        new.wants_member_id = False
        newer.member_id = (await under_test.coordinator.join(newer.join_request())).member_id
        waiting = [asyncio.create_task(under_test.coordinator.join(client.join_request())) for client in (new, newer)]
        await asyncio.sleep(0.1)
        assert not any(waits.done() for waits in waiting)
        consumer = ConsumerClient(under_test)
        assert (await consumer.beat()).error is NONE
        errors = []
        for client, waits in zip((new, newer), waiting, strict=True):
            joined = await waits
            assert (joined.error, joined.leader, joined.protocol_name) == (NONE, "", "range")  # an error would be shown
            client.member_id, client.epoch = joined.member_id, joined.generation_id
            errors.append((await under_test.coordinator.sync(sync_of(client, joined, {}))).error)
        assert errors == [ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.REBALANCE_IN_PROGRESS]
        (described,) = await under_test.coordinator.consumer_group_describe([GROUP])
        # A client that had no member id yet might not have learned it, and joins as another member.
        classic = {first.member_id, newer.member_id}
        assert {member.member_id for member in described.members} == {*classic, consumer.member_id}
        assert {member.member_id for member in described.members if member.is_classic} == classic

    run(scenario)


def test_a_mixed_group_is_described_as_a_consumer_group() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        classic, consumer = clients = await started(under_test, ClassicClient, ConsumerClient)
        (described,) = await under_test.coordinator.consumer_group_describe([GROUP])
        assert (described.error, described.state) == (NONE, GroupState.STABLE)
        members = {member.member_id: member for member in described.members}
        assert (members[classic.member_id].is_classic, members[consumer.member_id].is_classic) == (True, False)
        assert members[classic.member_id].subscribed_topic_names == ("t",)
        assert members[classic.member_id].assignment == members[classic.member_id].target_assignment
        (old,) = await under_test.coordinator.describe_groups([GROUP])
        assert (old.error, old.type) == (ErrorCode.GROUP_ID_NOT_FOUND, GroupType.CONSUMER)
        await stop(clients)

    run(scenario)


def test_members_of_both_protocols_commit_offsets_and_only_under_their_epoch() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        clients = await started(under_test, ClassicClient, ConsumerClient)
        for client in clients:
            offsets = {(one.topic, one.partition): 7 for one in client.owned}
            old_version = commit_request(GROUP, offsets, generation=client.epoch, member_id=client.member_id)
            error = ErrorCode.UNSUPPORTED_VERSION if isinstance(client, ConsumerClient) else NONE
            assert set((await coordinator.commit_offsets(old_version)).errors) == {error}
            request = replace(old_version, understands_member_epochs=True)
            assert set((await coordinator.commit_offsets(request)).errors) == {NONE}
            later = replace(request, generation_or_member_epoch=client.epoch + 1)
            stale = ErrorCode.STALE_MEMBER_EPOCH if isinstance(client, ConsumerClient) else ErrorCode.ILLEGAL_GENERATION
            assert set((await coordinator.commit_offsets(later)).errors) == {stale}
        unknown = commit_request(GROUP, {("t", 0): 1}, generation=1, member_id="unknown")
        assert (await coordinator.commit_offsets(unknown)).errors == (ErrorCode.UNKNOWN_MEMBER_ID,)
        await stop(clients)

    run(scenario)


def test_a_member_commits_what_it_read_before_it_leaves_the_old_group() -> None:
    """It learns of the downgrade with its next heartbeat. Until then its epoch is good."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        classic, consumer = await started(under_test, ClassicClient, ConsumerClient)
        assert isinstance(classic, ClassicClient) and classic.task is not None
        classic.task.cancel()
        await consumer.close()
        assert (await group_type(under_test))[0] is GroupType.CLASSIC
        assert classic.beat() is ErrorCode.REBALANCE_IN_PROGRESS
        number = min(classic.owned).partition
        request = commit_request(GROUP, {("t", number): 7}, generation=classic.epoch, member_id=classic.member_id)
        assert (await under_test.coordinator.commit_offsets(request)).errors == (NONE,)
        before = classic.epoch
        assert await classic.join()
        assert classic.owned == EVERYTHING
        assert (await under_test.coordinator.commit_offsets(request)).errors == (ErrorCode.ILLEGAL_GENERATION,)
        assert classic.epoch > before

    run(scenario)


def test_a_member_that_waits_for_a_place_that_the_other_protocol_takes_must_ask_again() -> None:
    """Two processes with the instance id of a killed one: the first waits until it is known to be dead."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        under_test.coordinator._context.factory.is_connected = lambda _: False
        killed, waits = (ConsumerClient(under_test, instance_id="i") for _ in range(2))
        assert (await killed.beat()).error is NONE
        waiting = asyncio.create_task(waits.beat())
        await asyncio.sleep(0.1)
        assert not waiting.done()
        assert await ClassicClient(under_test, instance_id="i").join()
        assert await group_type(under_test) == (GroupType.CLASSIC, GroupState.STABLE)
        assert (await waiting).error is ErrorCode.COORDINATOR_NOT_AVAILABLE

    run(scenario)


def test_a_member_that_was_away_during_the_downgrade_joins_again() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        *clients, consumer = await started(under_test, ClassicClient, ConsumerClient)
        await consumer.kill()
        await until_shared_out(*clients, seconds=100)
        assert (await group_type(under_test))[0] is GroupType.CLASSIC
        consumer.start()
        await until_shared_out(consumer, *clients)
        await stop([consumer, *clients])

    run(scenario)


@pytest.mark.parametrize("value", [MigrationPolicy.DISABLED, MigrationPolicy.DOWNGRADE])
def test_a_policy_without_upgrade_keeps_the_new_protocol_out(value: MigrationPolicy) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        clients = await started(under_test, ClassicClient)
        result = await ConsumerClient(under_test).beat()
        assert result.error is ErrorCode.GROUP_ID_NOT_FOUND
        assert "group.consumer.migration.policy" in result.message
        assert await group_type(under_test) == (GroupType.CLASSIC, GroupState.STABLE)
        await stop(clients)

    run(scenario, config=policy(value))


@pytest.mark.parametrize("value", [MigrationPolicy.BIDIRECTIONAL, MigrationPolicy.UPGRADE, MigrationPolicy.DOWNGRADE])
def test_the_policy_decides_whether_the_last_classic_member_downgrades_the_group(value: MigrationPolicy) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        (consumer,) = await started(under_test, ConsumerClient)
        classic = ClassicClient(under_test)
        classic.start()
        await until_shared_out(consumer, classic)
        await consumer.close()
        await until_shared_out(classic)
        kind, _ = await group_type(under_test)
        assert kind is (GroupType.CONSUMER if value is MigrationPolicy.UPGRADE else GroupType.CLASSIC)
        await stop([classic])

    run(scenario, config=policy(value))


@pytest.mark.parametrize("value", MigrationPolicy)
def test_an_empty_group_changes_its_protocol_under_every_policy(value: MigrationPolicy) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        for kind in (ClassicClient, ConsumerClient, ClassicClient):
            (client,) = await started(under_test, kind)
            await client.close()

    run(scenario, config=policy(value))


def test_a_policy_without_downgrade_keeps_the_group_but_not_the_members_out() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        clients = await started(under_test, ClassicClient, ClassicClient, ConsumerClient)
        await clients.pop().close()
        await until_shared_out(*clients)
        assert await group_type(under_test) == (GroupType.CONSUMER, GroupState.STABLE)
        await under_test.metadata({"t": 8, "new": 1})  # of no interest to the group
        epochs = [client.epoch for client in clients]
        await asyncio.sleep(5)
        assert [client.epoch for client in clients] == epochs
        await under_test.metadata({"t": 9, "new": 1})
        await asyncio.sleep(5)
        assert TopicPartition("t", 8) in clients[0].owned | clients[1].owned
        await stop(clients)

    run(scenario, config=policy(MigrationPolicy.UPGRADE))


def assignment(*numbers: int, user_data: bytes | None = None) -> bytes:
    return ConsumerProtocolAssignment(tuple(TopicPartition("t", number) for number in numbers), user_data).encode()


@pytest.mark.parametrize(
    ("changes", "shares", "reason"),
    [
        ({"protocol_type": "connect"}, [b""], "does not use the consumer embedded protocol"),
        ({"protocols": (("range", b"?"),)}, [b""], "malformed"),
        ({}, [b"?"], "malformed"),
        ({"protocols": (("mine", None),)}, [assignment(0, user_data=b"x")], "custom assignor"),
        ({}, [assignment(0, 1), assignment(1, 2)], "t-1 is assigned to several members"),
        ({}, [b"", b"", b""], "exceeds the consumer group maximum size"),
    ],
)
def test_groups_that_stay_classic(changes: dict[str, Any], shares: list[bytes], reason: str) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        clients = [ClassicClient(under_test, instance_id=f"i{number}") for number in range(len(shares))]
        requests = [client.join_request() for client in clients]
        metadata = requests[0].protocols[0][1]
        if "protocols" in changes:
            name, given = changes["protocols"][0]
            changes["protocols"] = ((name, given or metadata),)
        requests = [replace(request, **changes) for request in requests]
        joined = [await coordinator.join(requests[0])]
        others = [asyncio.create_task(coordinator.join(request)) for request in requests[1:]]
        await asyncio.sleep(0.1)
        if others:
            joined = [await coordinator.join(replace(requests[0], member_id=joined[0].member_id))]
            joined += [await other for other in others]
        assignments = {result.member_id: share for result, share in zip(joined, shares, strict=True)}
        (leader,) = (place for place, result in enumerate(joined) if result.leader == result.member_id)
        clients[leader].member_id, clients[leader].epoch = joined[leader].member_id, joined[leader].generation_id
        await coordinator.sync(sync_of(clients[leader], joined[leader], assignments))
        result = await ConsumerClient(under_test).beat()
        assert result.error is ErrorCode.GROUP_ID_NOT_FOUND
        assert reason in result.message
        assert await group_type(under_test) == (GroupType.CLASSIC, GroupState.STABLE)

    run(scenario, config=policy(MigrationPolicy.BIDIRECTIONAL, max_size=2))


def test_a_change_of_type_that_cannot_be_written_does_not_happen() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        clients = await started(under_test, ClassicClient)
        consumer, errors = ConsumerClient(under_test), under_test.log.append_errors
        errors.append(ErrorCode.NOT_ENOUGH_REPLICAS)
        assert (await consumer.beat()).error is ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert await group_type(under_test) == (GroupType.CLASSIC, GroupState.STABLE)
        consumer.start()
        await until_shared_out(consumer, *clients)
        errors.append(ErrorCode.NOT_ENOUGH_REPLICAS)
        await consumer.close()
        assert await group_type(under_test) == (GroupType.CONSUMER, GroupState.STABLE)
        await until_shared_out(*clients, seconds=100)  # its session ends
        assert await group_type(under_test) == (GroupType.CLASSIC, GroupState.STABLE)
        await stop(clients)

    run(scenario)


def test_a_group_that_no_batch_can_take_over_keeps_its_type() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        *clients, consumer = await started(under_test, ClassicClient, ClassicClient, ConsumerClient)
        under_test.log.append_errors.append(ErrorCode.MESSAGE_TOO_LARGE)
        await consumer.close()
        await until_shared_out(*clients, seconds=100)
        assert await group_type(under_test) == (GroupType.CONSUMER, GroupState.STABLE)
        await stop(clients)

    run(scenario)


def test_a_static_member_comes_back_to_a_group_that_no_batch_can_take_over() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        topics = ("t", "x" * 200)
        clients: list[Client] = [ClassicClient(under_test, topics, f"i{number}") for number in range(7)]
        clients.append(ConsumerClient(under_test, topics, "i7"))
        for client in clients:
            client.start()
        await until_shared_out(*clients)
        await clients.pop().close()
        under_test.log.max_batch_bytes = 3_000
        clients.append(ClassicClient(under_test, topics, "i7"))
        clients[-1].start()
        await until_shared_out(*clients, seconds=20)  # before the session of its last process ends
        assert await group_type(under_test) == (GroupType.CONSUMER, GroupState.STABLE)
        await stop(clients)

    run(scenario)


@pytest.mark.job("long", keep=3)
@pytest.mark.rules("22")
@pytest.mark.parametrize("seed", range(12))
def test_no_partition_has_two_owners_while_consumers_of_both_protocols_come_and_go(seed: int) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        dice = random.Random(seed)
        clients: list[Client] = []
        classic = dice.choice((ClassicClient, CooperativeClient))
        for _ in range(40):
            if len(clients) < 5 and dice.random() < 0.6:
                taken = {client.instance_id for client in clients}
                instance_id = dice.choice([None, *{"i1", "i2"} - taken])
                client = dice.choice((classic, ConsumerClient))(under_test, instance_id=instance_id)
                client.start()
                clients.append(client)
            elif clients:
                client = clients.pop(dice.randrange(len(clients)))
                await (client.kill() if dice.random() < 0.2 else client.close())
            if dice.random() < 0.15:
                await under_test.failover()
            for _ in range(int(dice.choice((0, 1, 5, 20, 100)) * dice.random())):
                await asyncio.sleep(0.1)
                owned = [one for client in clients for one in client.owned]
                assert len(owned) == len(set(owned)), [sorted(client.owned) for client in clients]
        if not clients:
            clients = [classic(under_test)]
            clients[0].start()
        await until_shared_out(*clients, seconds=200)
        await stop(clients)

    run(scenario)
