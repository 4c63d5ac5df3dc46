"""A full disk is logged once, then counted; and so is its end."""

import logging

import pytest
from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem
from klamm.broker.log.folder.disk_watch import DiskWatch
from klamm.broker.log.storage.disk_gauge import DiskGauge
from klamm.proto.controller_pb2 import DISK_FULL, DISK_NEARLY_FULL, DISK_OK


def test_a_full_disk_is_one_line_and_then_a_count(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING)
    disk, clock, changes = FakeFileSystem(), FakeClock(), list[int]()
    disk.pwrite(disk.open("/file", create=True), bytes(10_000), 0)
    watch = DiskWatch(DiskGauge(100), disk, "/", clock)
    watch.add_listener(lambda: changes.append(watch.gauge.state))

    def lines(free_bytes: int, seconds: int) -> list[str]:
        disk.capacity = disk.used + free_bytes
        caplog.clear()
        for _ in range(2 * seconds):
            clock.advance(500)
            watch.measure()
            if watch.gauge.is_full:
                watch.gauge.refusal()
        return [record.getMessage().split(" action=")[0] for record in caplog.records]

    def sizes(free_bytes: int) -> str:
        return f"folder=/ free_bytes={free_bytes} total_bytes={disk.used + free_bytes} reserved_bytes=100"

    assert lines(10_000, 10) == []
    assert lines(900, 100) == [f"disk_nearly_full {sizes(900)}"]
    assert lines(99, 100) == [f"disk_full {sizes(99)}", f"disk_still_full {sizes(99)} refused_batches=120"]
    assert lines(10_000, 100) == [f"disk_has_space {sizes(10_000)} refused_batches=200"]
    assert changes == [DISK_OK, DISK_NEARLY_FULL, DISK_FULL, DISK_OK]
