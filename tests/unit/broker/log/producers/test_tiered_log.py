"""A tiered log knows the producers of the records that only the bucket has (rule 17)."""

import pytest
from harness.keyed_logs import CleanedDisk, append_keyed, run_in_line
from harness.retention import delete_below_start
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.views.copy_source import producers_at
from klamm.proto.identifiers import Offset

TIERED = LogConfig(segment_bytes=100, keeps_old_producers=True)


@pytest.mark.parametrize("is_missing", [False, True])
def test_segments_stay_until_an_intact_snapshot_has_their_producers(is_missing: bool) -> None:
    disk = CleanedDisk(config=TIERED)
    log = disk.log
    for producer_id in range(3):
        append_keyed(log, (b"k", b"v"), producer_id=producer_id, sequence=0)
    path = log.derived.snapshots.path(1)
    if is_missing:
        disk.disk.remove(path)
    else:
        disk.disk.flip_bit(path, 100)

    for uploaded_below, deleted in ((1, 0), (2, 2)):
        log.delete_below(Offset(uploaded_below))
        count = delete_below_start(log)
        assert sorted(run_in_line(producers_at(log, uploaded_below))) == list(range(uploaded_below))
        assert count == deleted
