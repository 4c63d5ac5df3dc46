"""When a message to a follower waits for more batches, and for how long."""

import pytest
from harness.leader_session import TOPIC_ID, SessionFixture, at
from klamm.broker.replication.streams.gathering import PAUSE_MS_MAX, WAIT_MS_MAX
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId
from klamm.proto.records.batch import batches
from klamm.proto.records.transaction_marker import TransactionMarker

LARGE = 16_000


class Loaded(SessionFixture):
    """A follower has just answered a message with `count` batches of partition 0, after `round_trip_ms`."""

    def __init__(self, count: int = 5, size: int = LARGE, round_trip_ms: int = 2) -> None:
        super().__init__(2)
        self.prove_link_fast()
        self.partition = self.partitions[TOPIC_ID.bytes, 0]
        self.arm(at(0), at(0, 1))
        for _ in range(2):  # nobody has counted the batches of the first message
            self.produce(count, size)
            self.host.clock.now_ms += WAIT_MS_MAX
            assert self.sent() == count
            self.host.clock.now_ms += round_trip_ms
            self.arm(at(self.partition.log.log_end_offset, last_epoch=5))

    def produce(self, count: int, size: int = LARGE) -> None:
        for _ in range(count):
            self.append(0, size)

    def sent(self) -> int:
        """The number of batches in the next message."""
        return sum(len(list(batches(data.records))) for data in self.responses())


def test_a_message_waits_until_it_has_as_many_batches_as_the_last() -> None:
    leader = Loaded()
    for _ in range(4):
        woken = leader.woken
        leader.produce(1)
        assert (leader.woken, leader.sent()) == (woken + 1, 0)
    leader.produce(1)
    assert leader.sent() == 5
    assert leader.partition.leader is not None
    assert not leader.partition.leader.armed


@pytest.mark.parametrize(("round_trip_ms", "wait_ms"), [(1, 3), (2, 6), (40, WAIT_MS_MAX)])
def test_it_waits_for_three_round_trips_at_most(round_trip_ms: int, wait_ms: int) -> None:
    leader = Loaded(round_trip_ms=round_trip_ms)
    leader.produce(1)
    assert (leader.sent(), leader.later[-1]) == (0, wait_ms)
    leader.host.clock.now_ms += wait_ms - 1
    leader.produce(1)
    assert (leader.sent(), leader.later[-1]) == (0, 1)
    leader.host.clock.now_ms += 1
    assert leader.sent() == 2


@pytest.mark.parametrize(
    "load",
    [{"count": 2}, {"size": 1_000}, {"round_trip_ms": 0}, {"count": 20}],
    ids=["few batches", "few bytes", "a fast follower", "a large message"],
)
def test_other_loads_do_not_wait(load: dict[str, int]) -> None:
    leader = Loaded(**load)
    leader.produce(1)
    assert leader.sent() == 1


def test_a_producer_with_one_request_in_flight_does_not_wait_for_its_other_partitions() -> None:
    leader = SessionFixture(6)
    leader.prove_link_fast()
    for offset, count in enumerate((6, 6, 6, 1)):
        leader.host.clock.now_ms += 2
        leader.arm(*(at(offset, number, last_epoch=5 if offset else -1) for number in range(6)))
        for number in range(count):
            leader.append(number, LARGE)
        assert sum(bool(data.records) for data in leader.responses()) == count


def test_a_batch_after_the_load_has_ended_does_not_wait() -> None:
    leader = Loaded()
    leader.host.clock.now_ms += PAUSE_MS_MAX
    leader.produce(1)
    assert leader.sent() == 1


def test_another_partition_does_not_wait() -> None:
    leader = Loaded()
    leader.produce(1)
    assert leader.sent() == 0
    leader.append(1)
    assert leader.sent() == 2


def test_a_marker_does_not_wait() -> None:
    leader = Loaded()
    assert leader.partition.leader is not None
    marker = TransactionMarker(ProducerId(7), ProducerEpoch(0), LeaderEpoch(0), True)
    leader.partition.leader.append_marker(marker, 1, leader.host.clock.now_ms, leader.host.clock.now_ms)
    assert leader.sent() == 1
