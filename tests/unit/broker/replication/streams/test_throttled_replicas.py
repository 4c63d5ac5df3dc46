"""Replication throttles (KIP-73): what waits while the quota is exceeded, and what never does."""

import asyncio
from random import Random

import pytest
from harness.follower import follower_of, image, response
from harness.keyed_logs import CleanedDisk, append_keyed
from harness.leader_session import TOPIC_ID, SessionFixture, at
from harness.three_replicas import produce, replica, simulated, topic
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.rules.replication_quota import ReplicationQuota
from klamm.broker.replication.streams.follower_session import FollowerSession
from klamm.broker.replication.streams.leader_session import PROMPT_DELAY_MS, REST_MS_MAX
from klamm.cluster.image import PartitionImage
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.identifiers import BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch
from klamm.proto.replication_pb2 import ReplicaFetchResponse, ReplicaPosition
from simulator.worlds.replicas import ReplicaWorld

EPOCH = 6


class ThrottledSessionFixture(SessionFixture):
    """Broker 2 follows partitions of broker 1. Only the first is throttled, and broker 2 is in sync in none."""

    def __init__(self, partitions: int = 2, replicas: str = "0:1,1:9") -> None:
        super().__init__(partitions)
        self.quota = self.session._quota
        self.quota.set_rate(1_000)
        for partition in self.partitions.values():
            partition.config = TopicConfig.resolve({"leader.replication.throttled.replicas": replicas})
            self.lead_with(partition, isr=(1, 3))

    def lead_with(self, partition: Partition, isr: tuple[int, ...], epoch: int = EPOCH) -> None:
        partition.lead(
            PartitionImage(
                topic_id=TOPIC_ID,
                partition=partition.topic_id_partition.partition,
                replicas=(BrokerId(1), BrokerId(2), BrokerId(3)),
                isr=tuple(map(BrokerId, isr)),
                leader=BrokerId(1),
                leader_epoch=LeaderEpoch(epoch),
                partition_epoch=PartitionEpoch(epoch),
            ),
            self.host.clock.now_ms,
        )

    def append(self, number: int = 0, size: int = 10) -> None:
        """Broker 3 copies it, so it is committed. A replica without it may not join the ISR."""
        super().append(number, size)
        partition = self.partitions[TOPIC_ID.bytes, number]
        assert partition.leader is not None
        partition.leader.follower_fetched(BrokerId(3), BrokerEpoch(3), partition.log.log_end_offset, 1_000)

    def exceed(self) -> None:
        self.quota.record(100_000, in_sync=False)

    def pass_time(self, milliseconds: int) -> None:
        self.host.clock.now_ms += milliseconds
        self.session.time_passed()


def first(fixture: SessionFixture) -> Partition:
    return fixture.partitions[TOPIC_ID.bytes, 0]


def test_a_throttled_position_rests_until_the_rate_allows_it_and_others_go_on() -> None:
    fixture = ThrottledSessionFixture()
    fixture.exceed()
    fixture.append(0)
    fixture.append(1)
    fixture.arm(at(0, 0, epoch=EPOCH), at(0, 1, epoch=EPOCH))
    assert [data.partition for data in fixture.responses()] == [1]
    assert fixture.later[0] == REST_MS_MAX
    fixture.pass_time(REST_MS_MAX)
    assert fixture.responses() == []
    fixture.pass_time(100_000)
    [data] = fixture.responses()
    assert (data.partition, bool(data.records)) == (0, True)


def test_what_was_sent_counts_and_the_next_message_waits_for_it() -> None:
    fixture = ThrottledSessionFixture(1)
    for _ in range(3):
        fixture.append(size=5_000)
    fixture.arm(at(0, epoch=EPOCH))
    [data] = fixture.responses()
    assert 5_000 < len(data.records) < 6_000, "no more than the rate, but at least one batch"
    fixture.arm(at(1, epoch=EPOCH, last_epoch=EPOCH))
    assert fixture.responses() == []
    fixture.pass_time(6_000)
    assert len(fixture.responses()) == 1


def test_a_replica_that_is_in_sync_is_never_slowed() -> None:
    fixture = ThrottledSessionFixture(1)
    fixture.lead_with(first(fixture), isr=(1, 2, 3), epoch=EPOCH + 1)
    fixture.exceed()
    fixture.append()
    fixture.arm(at(0, epoch=EPOCH + 1))
    assert [bool(data.records) for data in fixture.responses()] == [True]


def test_one_that_is_about_to_join_the_isr_is_not_slowed_because_the_high_watermark_waits_for_it() -> None:
    fixture = ThrottledSessionFixture(1)
    fixture.arm(at(0, epoch=EPOCH))  # at the log end, so the leader proposes it
    assert fixture.host.asked == ["alter"]
    fixture.exceed()
    fixture.append()
    assert [bool(data.records) for data in fixture.responses()] == [True]


def test_a_resting_position_is_sent_records_once_its_replica_is_proposed_for_the_isr() -> None:
    fixture = ThrottledSessionFixture(1)
    fixture.exceed()
    fixture.append()
    fixture.arm(at(0, epoch=EPOCH))
    leader = first(fixture).leader
    assert leader is not None and fixture.responses() == []
    woken = fixture.woken
    leader.follower_fetched(BrokerId(2), BrokerEpoch(2), Offset(1), 1_000)
    assert (fixture.host.asked, fixture.woken) == (["alter"], woken + 1)
    assert [bool(data.records) for data in fixture.responses()] == [True]


def test_a_confirmation_round_and_a_new_log_start_do_not_wait() -> None:
    fixture = ThrottledSessionFixture(1)
    fixture.exceed()
    for _ in range(3):
        fixture.append()
    fixture.arm(at(2, epoch=EPOCH, last_epoch=EPOCH))
    leader = first(fixture).leader
    assert leader is not None and fixture.responses() == []
    leader.confirm(lambda _: None)
    [data] = fixture.responses()
    assert (data.confirm_round, data.records) == (1, b"")
    fixture.arm(at(2, epoch=EPOCH, last_epoch=EPOCH, confirmed=1))
    assert fixture.responses() == []
    first(fixture).log.advance_log_start_to(Offset(1))
    fixture.arm(at(2, epoch=EPOCH, last_epoch=EPOCH, confirmed=1))
    [data] = fixture.responses()
    assert (data.log_start_offset, data.records) == (1, b"")


def test_a_closed_stream_forgets_resting_positions() -> None:
    fixture = ThrottledSessionFixture(1)
    fixture.exceed()
    fixture.append()
    fixture.arm(at(0, epoch=EPOCH))
    leader = first(fixture).leader
    assert leader is not None and fixture.responses() == []
    assert len(leader.armed) == 1
    fixture.session.close()
    assert not leader.armed
    fixture.pass_time(REST_MS_MAX)
    assert fixture.responses() == []


@pytest.mark.parametrize("in_sync", [False, True])
def test_a_follower_may_ask_for_no_records_unless_it_is_in_sync(in_sync: bool) -> None:
    fixture = ThrottledSessionFixture(1, replicas="")
    fixture.lead_with(first(fixture), isr=(1, 2, 3) if in_sync else (1, 3), epoch=EPOCH + 1)
    fixture.append()
    position = ReplicaPosition()
    position.CopyFrom(at(0, epoch=EPOCH + 1))
    position.throttled = True
    fixture.arm(position)
    assert [bool(data.records) for data in fixture.responses()] == ([True] if in_sync else [])
    fixture.arm(at(0, epoch=EPOCH + 1))
    assert [bool(data.records) for data in fixture.responses()] == [True]


def test_a_follower_that_copies_too_fast_asks_for_no_records_for_a_while() -> None:
    disk, source = CleanedDisk(), CleanedDisk()
    for number in range(2):
        append_keyed(source.log, (b"key", b"%d" % number * 500))
    partition = follower_of(disk, 0)
    partition.config = TopicConfig.resolve({"follower.replication.throttled.replicas": "0:1"})
    quota = ReplicationQuota(disk.clock)
    quota.set_rate(100)
    session = FollowerSession(BrokerId(1), BrokerId(2), Random(1), quota)
    session.partitions[partition.key] = partition

    def receive_next() -> tuple[list[object], list[tuple[object, int]]]:
        offset = partition.log.log_end_offset
        records = source.log.read(offset, max_bytes=1, end_offset=Offset(offset + 1), min_one_batch=True)
        data = response(partition, records=bytes(records))
        data.partition = partition.key[1]
        received = session.receive(ReplicaFetchResponse(partitions=[data]))
        return list(received.ask), list(received.ask_later)

    asked, later = receive_next()
    assert asked == [partition.key]
    [(key, pause_ms)] = later
    assert key == partition.key and pause_ms > 5_000
    assert [position.throttled for position in session.request(BrokerEpoch(1), [partition.key]).positions] == [True]
    session.throttled.clear()
    assert [position.throttled for position in session.request(BrokerEpoch(1), [partition.key]).positions] == [False]
    partition.follow(image(leader=2, isr=(1, 2), epoch=0))
    assert receive_next() == ([partition.key], []), "it is in sync now"


@pytest.mark.parametrize("first_to_end", ["rest", "delay"])
def test_a_resting_position_that_also_waits_for_its_log_start_is_answered_once(first_to_end: str) -> None:
    """Found by the simulator: the second of the two looked for a position that had been answered."""
    fixture = ThrottledSessionFixture(1)
    fixture.exceed()
    for _ in range(3):
        fixture.append()
    fixture.arm(at(2, epoch=EPOCH, last_epoch=EPOCH))
    leader = first(fixture).leader
    assert leader is not None and fixture.responses() == []
    to_the_end_of_rest = 1 if first_to_end == "rest" else REST_MS_MAX
    fixture.pass_time(REST_MS_MAX - to_the_end_of_rest)
    leader.advance_log_start_to(Offset(1))
    assert fixture.responses() == []
    fixture.pass_time(min(to_the_end_of_rest, PROMPT_DELAY_MS))
    assert [data.log_start_offset for data in fixture.responses()] == [1]
    fixture.pass_time(REST_MS_MAX)
    assert fixture.responses() == []


@pytest.mark.mutant("throttle_outlives_its_end")
def test_a_throttled_follower_catches_up_as_soon_as_the_throttle_is_removed() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,), follower_replication_throttled_replicas="*", min_insync_replicas="1")
        for _ in range(3):
            assert not (await produce(cluster, 1, bytes(600_000))).error
        cluster.controller.configure(None, follower_replication_throttled_rate="100")
        cluster.reassign("t", 0, [1, 2])
        await cluster.until(lambda: replica(cluster, 2))
        follower = replica(cluster, 2)
        assert follower is not None
        await asyncio.sleep(1)
        assert 0 < follower.log.log_end_offset < 3

        cluster.controller.configure(None, follower_replication_throttled_rate=None)
        await cluster.until(lambda: follower.log.log_end_offset == 3, timeout_s=1)

    simulated(test)
