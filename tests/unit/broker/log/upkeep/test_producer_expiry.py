"""Producers expire by the time for which the broker has run, however often it is restarted."""

import asyncio
import errno
import struct
from collections.abc import Callable
from random import Random
from uuid import UUID

import pytest
from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import append, end, write
from harness.retention import apply_retention
from klamm.broker.log.folder.config import LogManagerConfig
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers.producer_entry import CHUNK_PRODUCERS
from klamm.broker.log.producers.producer_snapshots import _WITHIN_MAX
from klamm.broker.log.upkeep import producer_expiry
from klamm.broker.log.upkeep.producer_expiry import expire_producers
from klamm.node.process.time_slice import TimeSlice
from klamm.proto.identifiers import BrokerEpoch, BrokerId, Offset, TopicIdPartition

KEY = TopicIdPartition(UUID(int=1), 0)
CONFIG = LogConfig(segment_bytes=1_000_000)
EXPIRATION_MS = 1_000
EVERY_STOP = pytest.mark.parametrize("clean", [True, False], ids=["clean stop", "kill"])


class Broker:
    """A data folder with one log, whose checks the test runs."""

    def __init__(self) -> None:
        self.disk = FakeFileSystem()
        self.clock = FakeClock()
        self.manager = self._open()
        self.manager.create("t", KEY.topic_id, 0, CONFIG)

    def _open(self) -> LogManager:
        manager = LogManager.open(
            "/data",
            node_id=BrokerId(1),
            clock=self.clock,
            file_system=self.disk,
            log_config_of=lambda _: CONFIG,
            config=LogManagerConfig(producer_id_expiration_ms=EXPIRATION_MS),
        )
        manager.run_marker.write(BrokerEpoch(1))  # it tells a kill from a power failure
        return manager

    @property
    def log(self) -> PartitionLog:
        return self.manager.logs[KEY]

    @property
    def producers(self) -> list[int]:
        return list(self.log.derived.producers)

    def produce(self, producer_id: int, sequence: int = 0) -> None:
        append(self.log, producer_id=producer_id, producer_epoch=0, base_sequence=sequence)

    def check(self, after_ms: int = 0) -> None:
        self.clock.advance(after_ms)
        asyncio.run(expire_producers(self.log, self.clock, EXPIRATION_MS))

    def restart(self, *, clean: bool) -> None:
        """The broker is down for much longer than the expiration."""
        asyncio.run(self.manager.shutdown(clean=clean))
        self.clock.advance(100 * EXPIRATION_MS)
        self.manager = self._open()


@pytest.fixture
def broker() -> Broker:
    broker = Broker()
    broker.produce(1)
    broker.check()
    return broker


def during_sync(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    monkeypatch.setattr(producer_expiry, "sync_file", lambda *_: action())


@EVERY_STOP
def test_the_idle_time_adds_up_over_restarts_without_the_time_between_them(broker: Broker, clean: bool) -> None:
    for _ in range(3):
        broker.check(after_ms=333)
        broker.restart(clean=clean)
        broker.check()
    assert broker.producers == [1]
    broker.check(after_ms=1)
    assert broker.producers == []


def test_a_clean_stop_keeps_the_time_since_the_last_check(broker: Broker) -> None:
    broker.clock.advance(EXPIRATION_MS - 1)
    broker.restart(clean=True)
    broker.check()
    assert broker.producers == [1]
    broker.check(after_ms=1)
    assert broker.producers == []


@EVERY_STOP
def test_expired_producers_do_not_come_back(broker: Broker, clean: bool) -> None:
    broker.produce(2)
    broker.check(after_ms=EXPIRATION_MS)
    broker.restart(clean=clean)
    assert (broker.producers, broker.log.derived.producers.forgotten_up_to) == ([2], 1)


@EVERY_STOP
@pytest.mark.rules("17")
def test_a_batch_after_the_stored_idle_time_begins_it_again(broker: Broker, clean: bool) -> None:
    broker.check(after_ms=EXPIRATION_MS - 1)
    broker.produce(1, sequence=1)
    broker.restart(clean=clean)
    broker.check()
    broker.check(after_ms=EXPIRATION_MS - 1)
    assert broker.producers == [1]


@EVERY_STOP
@pytest.mark.rules("T20")
def test_an_open_transaction_outlasts_any_stored_idle_time(broker: Broker, clean: bool) -> None:
    write(broker.log, 2)
    for _ in range(3):
        broker.check()
        broker.check(after_ms=EXPIRATION_MS)
        broker.restart(clean=clean)
    assert (broker.producers, broker.log.derived.producers.transactions.first_offset) == ([2], 1)
    end(broker.log, 2)
    broker.check()
    broker.check(after_ms=EXPIRATION_MS - 1)
    assert broker.producers == [2]


def test_a_truncation_of_the_latest_batches_keeps_the_idle_times(broker: Broker) -> None:
    broker.check(after_ms=EXPIRATION_MS - 1)
    broker.produce(2)
    broker.check()
    broker.log.truncate_to(Offset(1))
    broker.check()
    broker.check(after_ms=1)
    assert broker.producers == []


def test_a_producer_is_forgotten_only_after_the_snapshot_without_it_is_stored(
    broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    known = []
    during_sync(monkeypatch, lambda: known.append(broker.producers))
    broker.check(after_ms=EXPIRATION_MS)
    assert (known, broker.producers) == ([[1]], [])


@pytest.mark.rules("17")
def test_a_producer_that_writes_during_the_check_stays(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    during_sync(monkeypatch, lambda: broker.produce(1, sequence=1))
    broker.check(after_ms=EXPIRATION_MS)
    assert broker.producers == [1]
    broker.restart(clean=False)
    assert broker.producers == [1]


@pytest.mark.rules("17")
def test_a_truncation_during_the_check_voids_its_snapshot(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    def replace_the_batch() -> None:
        broker.log.truncate_to(Offset(0))
        broker.produce(2)

    during_sync(monkeypatch, replace_the_batch)
    broker.check(after_ms=1)
    assert not [path for path in broker.disk.files if path.endswith(".tmp")]
    broker.restart(clean=False)
    assert broker.producers == [2]


@pytest.mark.parametrize("operation", ["pwrite", "sync"])
def test_a_failed_write_leaves_the_old_snapshot_intact(broker: Broker, operation: str) -> None:
    broker.check(after_ms=EXPIRATION_MS - 2)
    broker.disk.fail_next(operation, errno.ENOSPC, path_end=".snapshot.tmp")
    broker.check(after_ms=1)
    broker.restart(clean=False)
    broker.check()
    broker.check(after_ms=1)
    assert broker.producers == [1]
    broker.check(after_ms=1)
    assert broker.producers == []


def test_a_log_whose_producers_all_write_gets_no_snapshot(broker: Broker) -> None:
    broker.produce(1, sequence=1)
    broker.check(after_ms=EXPIRATION_MS)
    assert not [path for path in broker.disk.files if path.endswith("2.snapshot")]


def test_checks_leave_few_snapshots_and_spare_that_of_the_summary(broker: Broker) -> None:
    for count in range(1, 3 * _WITHIN_MAX):
        append(broker.log)
        if count == _WITHIN_MAX:
            broker.log.summaries.write_active(broker.log.derived.producers)
        broker.check(after_ms=1)
    summary = broker.log.segments.active.summary
    assert summary is not None and broker.log.derived.snapshots.verify(summary.end_offset)
    assert len([path for path in broker.disk.files if path.endswith(".snapshot")]) == _WITHIN_MAX


def test_the_idle_times_follow_the_snapshot_in_entries_that_older_releases_skip(broker: Broker) -> None:
    broker.check(after_ms=1)
    plain = broker.log.derived.producers.encode()
    stored = bytes(broker.disk.files[broker.log.derived.snapshots.path(1)].data)
    assert (stored[:2], stored[6 : len(plain)]) == (plain[:2], plain[6:])  # all but the CRC
    assert list(struct.iter_unpack(">qb", stored[len(plain) :])) == [(1, -2), (0, -3), (1, -4)]


def test_many_producers_are_forgotten_in_steps(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    for producer_id in range(2, 3 * CHUNK_PRODUCERS + 1):
        broker.produce(producer_id)
    broker.check()
    counts = set()

    async def pause(_: TimeSlice) -> bool:
        counts.add(len(broker.producers))
        return False

    monkeypatch.setattr(TimeSlice, "pause", pause)
    broker.check(after_ms=EXPIRATION_MS)
    assert counts == {steps * CHUNK_PRODUCERS for steps in range(4)}


def test_a_start_forgets_nobody_before_it_knows_the_expiration_of_the_cluster(broker: Broker) -> None:
    broker.clock.advance(EXPIRATION_MS)
    broker.restart(clean=True)
    housekeeping = broker.manager._housekeeping
    asyncio.run(housekeeping._expire_producers())
    assert broker.producers == [1]
    broker.manager.allow_producer_expiry()
    asyncio.run(housekeeping._expire_producers())
    assert broker.producers == []


@pytest.mark.rules("17")
@pytest.mark.parametrize("seed", range(8))
def test_a_power_failure_after_a_clean_stop_keeps_the_producers_of_deleted_segments(broker: Broker, seed: int) -> None:
    log = broker.log
    log.roll(broker.clock.wall_ms())
    log.advance_log_start_to(log.log_end_offset)
    assert apply_retention(log, broker.clock.wall_ms(), log.log_end_offset) == 1
    asyncio.run(log.flush())
    broker.clock.advance(1)
    asyncio.run(broker.manager.shutdown())
    broker.disk.power_failure(Random(seed))
    broker.manager = broker._open()
    assert broker.producers == [1]
