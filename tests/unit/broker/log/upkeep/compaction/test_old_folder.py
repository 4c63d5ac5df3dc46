"""Rule 41: a log's folder is put back from a copy, and the checkpoint knows of compactions that the copy lacks."""

import pytest
from harness.keyed_logs import COMPACTED, DIRECTORY, CleanedDisk, append_keyed, run_in_line, table
from klamm.proto.identifiers import Offset


def fill(disk: CleanedDisk, count: int = 20) -> None:
    for index in range(count):
        append_keyed(disk.log, (b"other-%d" % (index % 3), b"%d" % index))


def stopped(disk: CleanedDisk) -> dict[str, bytes]:
    assert run_in_line(disk.manager.shutdown())
    return {path: data for path, data in disk.disk.contents().items() if path.startswith(f"{DIRECTORY}/")}


@pytest.mark.rules("41")
@pytest.mark.parametrize("copy", ["uncompacted", "compacted", "only segments", "shorter"])
def test_a_deleted_key_does_not_outlast_its_tombstone_in_an_old_folder(copy: str) -> None:
    disk = CleanedDisk()
    append_keyed(disk.log, (b"deleted", b"value"))
    fill(disk)
    assert copy == "uncompacted" or disk.clean()
    append_keyed(disk.log, (b"deleted", None))
    fill(disk)
    if copy == "shorter":  # as on a follower that has copied gaps, this says nothing of its own compaction
        disk.log.compaction.will_be_cleaned_by(Offset(disk.log.log_end_offset))
    old = stopped(disk)
    disk = CleanedDisk(disk.disk)
    assert disk.clean()
    fill(disk, 1 if copy == "shorter" else 0)
    for path in stopped(disk):
        disk.disk.overwrite(path, None)
    for path, data in old.items():
        if copy != "only segments" or path.endswith(".log"):
            disk.disk.overwrite(path, data)
    disk = CleanedDisk(disk.disk)
    for _ in range(3):
        fill(disk)
        assert disk.clean()
        disk.clock.advance(COMPACTED.delete_retention_ms + 1)
    assert b"deleted" not in table(disk.log)
