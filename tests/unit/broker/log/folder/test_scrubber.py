"""The scrub in the background keeps its rate, and goes on after a restart where it was (rule 39)."""

import asyncio

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import TOPIC_ID, append
from harness.virtual_loop import VirtualClock, VirtualLoop, run_virtual
from klamm.broker.log.folder.config import LogManagerConfig
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.log_config import LogConfig
from klamm.proto.identifiers import BrokerId

CONFIG = LogConfig(segment_bytes=200)
SLOW = LogManagerConfig(scrub_bytes_per_second=30_000)  # about five seconds for each segment


@pytest.mark.rules("39")
def test_a_broker_that_restarts_often_still_scrubs_all_of_its_data() -> None:
    async def main(loop: VirtualLoop) -> None:
        disk, starts = FakeFileSystem(), 0
        while True:
            manager = LogManager.open(
                "/data", node_id=BrokerId(1), clock=VirtualClock(loop), config=SLOW, file_system=disk
            )
            log = manager.create("topic", TOPIC_ID, 0, CONFIG)
            if not starts:
                for _ in range(40):
                    append(log)
                disk.flip_bit(list(log.segments)[-2].path, 8 * 65)
            starts += 1
            manager.start()
            await asyncio.sleep(60)
            assert 0 < manager.scrubber.checked_bytes < log.size_bytes / 2
            await manager.shutdown()
            if log.damage:
                break
            assert starts < 5
        assert starts > 1

    run_virtual(main)
