"""How in-sync partitions and those that catch up share one follower's link. The link and its time are simulated."""

from collections import Counter, deque
from collections.abc import Callable

import pytest
from harness.leader_session import TOPIC_ID, SessionFixture, at
from klamm.broker.replication.rules.leader import LeaderState
from klamm.broker.replication.streams.follower_session import credit_for
from klamm.proto.identifiers import BrokerEpoch, BrokerId, PartitionEpoch
from klamm.proto.records.batch import batches
from klamm.proto.replication_pb2 import ReplicaFetchRequest, ReplicaPartitionData
from klamm.transport.channels import WINDOW_BYTES

pytestmark = pytest.mark.job("network")

FOLLOWER = BrokerId(2)
STEP_MS = 5
BATCH_BYTES = 20_000


class Link(SessionFixture):
    """A stream to broker 2 over a link that sends one message after another. Broker 3 has every record at once.

    Broker 2 is in the ISR of the partitions in `in_sync`, and lacks `backlog_bytes` of each one in `behind`.
    """

    def __init__(
        self,
        *,
        in_sync: int = 1,
        behind: int = 8,
        backlog_bytes: int = 1_000_000,
        bytes_per_ms: int = 500,
        round_trip_ms: int = 10,
        window_bytes: int = WINDOW_BYTES,
    ) -> None:
        super().__init__(in_sync + behind)
        self.in_sync = range(in_sync)
        self.behind = range(in_sync, in_sync + behind)
        self.bytes_per_ms = bytes_per_ms
        self.round_trip_ms = round_trip_ms
        self.copied_bytes = Counter[int]()  # by partition
        self._free_at_ms = 0.0
        self._in_flight = deque[tuple[float, list[ReplicaPartitionData]]]()  # with the time of the follower's answer
        for number in self.behind:
            state = self.state(number)
            state.metadata_changed(
                replicas=list(state.followers),
                isr=[BrokerId(1), BrokerId(3)],
                partition_epoch=PartitionEpoch(6),
                min_isr=1,
                now_ms=self.host.clock.now_ms,
            )
            for _ in range(backlog_bytes // BATCH_BYTES):
                self.write(number)
        positions = [at(0, number) for number in range(in_sync + behind)]
        self.session.receive(
            ReplicaFetchRequest(positions=positions, credit_bytes=credit_for(window_bytes), window_bytes=window_bytes)
        )

    def state(self, number: int) -> LeaderState:
        leader = self.partitions[TOPIC_ID.bytes, number].leader
        assert leader is not None
        return leader.state

    def write(self, number: int, size: int = BATCH_BYTES) -> None:
        self.append(number, size)
        leader = self.partitions[TOPIC_ID.bytes, number].leader
        assert leader is not None
        leader.follower_fetched(BrokerId(3), BrokerEpoch(3), leader.state.log_end_offset, self.host.clock.now_ms)

    def lacks(self, number: int) -> int:
        """Returns how many batches of this partition the follower lacks."""
        state = self.state(number)
        return state.log_end_offset - state.followers[FOLLOWER].log_end_offset

    def has_caught_up(self) -> bool:
        return not any(self.lacks(number) for number in self.behind)

    def step(self) -> None:
        while response := self.responses():
            size_bytes = sum(len(data.records) for data in response)
            self._free_at_ms = max(self._free_at_ms, self.host.clock.now_ms) + size_bytes / self.bytes_per_ms
            self._in_flight.append((self._free_at_ms + self.round_trip_ms, response))
        self.host.clock.now_ms += STEP_MS
        while self._in_flight and self._in_flight[0][0] <= self.host.clock.now_ms:
            self._answer(self._in_flight.popleft()[1])

    def _answer(self, response: list[ReplicaPartitionData]) -> None:
        positions = []
        for data in response:
            self.copied_bytes[data.partition] += len(data.records)
            end_offset = data.fetch_offset + len(list(batches(data.records)))
            positions.append(at(end_offset, data.partition, last_epoch=5, high_watermark=data.high_watermark))
        self.arm(*positions, credit=sum(len(data.records) for data in response))

    def run_until(self, condition: Callable[[], bool], before_step: Callable[[], None] = lambda: None) -> int:
        """Returns the simulated milliseconds until the condition was true."""
        began_ms = self.host.clock.now_ms
        while not condition():
            assert self.host.clock.now_ms - began_ms < 120_000
            before_step()
            self.step()
        return self.host.clock.now_ms - began_ms

    def run(self, duration_ms: int, before_step: Callable[[], None] = lambda: None) -> None:
        end_ms = self.host.clock.now_ms + duration_ms
        self.run_until(lambda: self.host.clock.now_ms >= end_ms, before_step)

    def slowest_write_ms(self, before_step: Callable[[], None] = lambda: None) -> int:
        """Writes ten small records to partition 0, one after another, and returns the longest wait for the follower."""
        waits_ms = []
        for _ in range(10):
            self.write(0, size=100)
            waits_ms.append(self.run_until(lambda: not self.lacks(0), before_step))
            self.run(135, before_step)
        return max(waits_ms)

    def producer(self, numbers: range, *, batches_in_flight: int) -> Callable[[], None]:
        """Returns a producer that writes to these partitions as fast as its batches are acknowledged."""

        def produce() -> None:
            for number in numbers:
                for _ in range(batches_in_flight - self.lacks(number)):
                    self.write(number)

        return produce


@pytest.mark.mutant("copy_goes_before_writes", "link_filled_without_limit")
@pytest.mark.parametrize("behind", [1, 16])
@pytest.mark.parametrize("window_bytes", [WINDOW_BYTES, 8 * WINDOW_BYTES])
def test_a_write_does_not_wait_for_the_backlog_of_other_partitions(behind: int, window_bytes: int) -> None:
    link = Link(behind=behind, backlog_bytes=8_000_000 // behind, window_bytes=window_bytes)
    assert link.slowest_write_ms() < 700
    assert not link.has_caught_up()


def test_a_small_write_does_not_wait_for_busy_in_sync_partitions() -> None:
    link = Link(in_sync=17)
    assert link.slowest_write_ms(link.producer(link.in_sync[1:], batches_in_flight=8)) < 1_000


@pytest.mark.parametrize(
    ("behind", "round_trip_ms", "used"), [(8, 10, 0.95), (8, 400, 0.9), (2, 80, 0.9), (1, 80, 0.7)]
)
def test_a_copy_that_is_alone_fills_the_link(behind: int, round_trip_ms: int, used: float) -> None:
    link = Link(behind=behind, backlog_bytes=8_000_000 // behind, round_trip_ms=round_trip_ms)
    assert link.run_until(link.has_caught_up) < 8_000_000 / link.bytes_per_ms / used


@pytest.mark.mutant("copy_gets_no_share")
@pytest.mark.parametrize(("in_sync", "batches_in_flight"), [(1, 50), (8, 6), (60, 1)])
def test_a_copy_gets_its_share_beside_producers_that_fill_the_link(in_sync: int, batches_in_flight: int) -> None:
    link = Link(in_sync=in_sync)
    link.run(15_000, link.producer(link.in_sync, batches_in_flight=batches_in_flight))
    share = sum(link.copied_bytes[number] for number in link.behind) / link.copied_bytes.total()
    assert 0.25 < share < 0.5
    assert link.copied_bytes.total() > 0.9 * 15_000 * link.bytes_per_ms


@pytest.mark.parametrize("in_sync", [1, 4])
def test_an_in_sync_replica_that_needs_most_of_the_link_stays_in_sync(in_sync: int) -> None:
    """The producer does not wait for the follower, as with acks=1, and writes at four fifths of the link's rate."""
    link = Link(in_sync=in_sync, bytes_per_ms=250)
    for count in range(800):
        link.write(count % in_sync)
        link.run(100)
        for number in link.in_sync:
            assert not link.state(number).lags(
                FOLLOWER, link.host.clock.now_ms, more_than_ms=link.host.replica_lag_time_max_ms
            )
    assert sum(link.copied_bytes[number] for number in link.behind) > link.copied_bytes.total() / 8


def test_writes_are_quick_again_soon_after_the_link_has_become_narrow() -> None:
    link = Link(backlog_bytes=1_500_000, bytes_per_ms=5_000)
    link.run(500)
    link.bytes_per_ms = 500
    link.run(5_000)
    assert link.slowest_write_ms() < 700
    assert not link.has_caught_up()


def test_the_link_is_filled_again_after_its_round_trip_has_grown() -> None:
    link = Link(backlog_bytes=3_000_000)
    link.run(2_000)
    link.round_trip_ms = 600
    link.run(15_000)
    before_bytes = link.copied_bytes.total()
    link.run(10_000)
    assert link.copied_bytes.total() - before_bytes > 0.85 * 10_000 * link.bytes_per_ms


def test_a_larger_window_speeds_up_a_single_partition_on_a_long_link() -> None:
    def copy_ms(window_bytes: int) -> int:
        link = Link(
            behind=1, backlog_bytes=24_000_000, bytes_per_ms=100_000, round_trip_ms=80, window_bytes=window_bytes
        )
        return link.run_until(link.has_caught_up)

    assert 2 * copy_ms(8 * WINDOW_BYTES) < copy_ms(WINDOW_BYTES)
