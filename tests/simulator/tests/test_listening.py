"""What the simulator's oracles hear of the code under test."""

from types import SimpleNamespace
from unittest.mock import ANY, MagicMock

from harness.fake_file_system import FakeFileSystem
from harness.log_builder import append, new_log
from klamm.broker.replication.retention.loop import Ages, Retention
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.identifiers import TopicIdPartition
from simulator.machine.process import Process
from simulator.oracles.hooks import Hooks
from simulator.oracles.listening import _Logs
from simulator.oracles.sight import batches_on_disk

DAY_MS = 86_400_000


def test_they_hear_that_retention_has_passed_records_before_it_deletes_them() -> None:
    """Otherwise they would miss these records in a replica that has deleted them, too."""
    log = new_log(FakeFileSystem())
    while log.segment_count < 3:
        append(log, b"value")
    config = TopicConfig.resolve({"retention.ms": str(DAY_MS)})
    partition = MagicMock(log=log, config=config, high_watermark=log.log_end_offset)
    retention = Retention(MagicMock(is_any_disk_full=False), MagicMock(), MagicMock())
    oracles, hooks = MagicMock(), Hooks()
    oracles.logs.of.return_value = SimpleNamespace(deleted_below=0)
    _Logs(oracles, hooks)
    try:
        assert Process("broker-1", "host").run(
            lambda: retention.expire_on_disk(partition, Ages(log.segment_ages(), 30 * DAY_MS), 0)
        )
    finally:
        hooks.close()
    assert log.log_start_offset > 0
    key = TopicIdPartition(log.topic_id, log.topic_partition.partition)
    oracles.commits.deleted.assert_called_once_with(key, 0, log.log_start_offset)


def test_they_take_zeros_in_a_segment_for_damage() -> None:
    """A write behind the end of a shortened file leaves zeros, which look like the old record format v0."""
    disk = FakeFileSystem()
    log = new_log(disk)
    append(log, b"value")
    [path] = [path for path in disk.files if path.endswith(".log")]
    disk.overwrite(path, disk.contents()[path] + bytes(100))

    report = MagicMock()
    intact = batches_on_disk(disk, log.directory, log.log_end_offset, report)
    assert [batch.base_offset for batch in intact] == [0]
    report.assert_called_once_with(18, ANY)
