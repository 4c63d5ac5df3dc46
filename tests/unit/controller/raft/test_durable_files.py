"""The files of a controller's folder."""

import errno
import os
import shutil
import tempfile
from pathlib import Path

import pytest
from klamm.controller.raft import durable_files
from klamm.controller.raft.durable_files import DiskFiles, SpareSpace
from klamm.node.process.file_system import DiskSpace, RealFileSystem
from klamm.proto.records.batch import Buffer

NOBODY = 65534


def test_reading_needs_no_permission_to_write() -> None:
    """An operator who formats a folder as root leaves files that the node's user may only read."""
    folder = Path(tempfile.mkdtemp())  # tmp_path lies in a folder that is closed to other users
    path = folder / "quorum.properties"
    try:
        folder.chmod(0o755)
        path.write_bytes(b"node.id=1\n")
        path.chmod(0o444)
        is_root = os.geteuid() == 0
        if is_root:  # to whom the mode of a file means nothing
            os.seteuid(NOBODY)
        try:
            assert DiskFiles().read(path) == b"node.id=1\n"
        finally:
            if is_root:
                os.seteuid(0)
    finally:
        shutil.rmtree(folder)


class SmallDisk(RealFileSystem):
    """The disk of a folder that may not hold more than `capacity` bytes."""

    def __init__(self, folder: Path, capacity: int) -> None:
        self.folder = folder
        self.capacity = capacity

    def used(self) -> int:
        return sum(path.stat().st_size for path in self.folder.iterdir())

    def space(self, path: str) -> DiskSpace:
        return DiskSpace(self.capacity, self.capacity - self.used())

    def pwrite(self, descriptor: int, data: Buffer, position: int, /) -> int:  # type: ignore[override]
        grows = position + len(data) - os.fstat(descriptor).st_size
        if grows > self.capacity - self.used():
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return os.pwrite(descriptor, data, position)


def test_spare_space_is_given_up_on_a_full_disk_and_taken_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = SmallDisk(tmp_path, 100_000)
    monkeypatch.setattr(durable_files, "_DISK", disk)
    spare = SpareSpace(tmp_path, 8_000)
    spare.fill()
    held = tmp_path / SpareSpace.FILE_NAME
    assert held.stat().st_size == 8_000
    (tmp_path / "others").write_bytes(bytes(disk.capacity - disk.used()))
    files = DiskFiles(spare)
    for number in range(5):  # a vote is written to a new file, which replaces the old one
        files.replace(tmp_path / "quorum-state", b"term=%d" % number)
    assert held.stat().st_size == 7_000
    journal = files.open(tmp_path / "quorum-state")
    journal.write_at(bytes(7_500), 0)
    assert held.stat().st_size == 0
    with pytest.raises(OSError, match="No space"):
        journal.write_at(bytes(10_000), 0)
    journal.close()
    spare.fill()
    assert held.stat().st_size == 0, "there is too little space to take any"
    (tmp_path / "others").unlink()
    spare.fill()
    assert held.stat().st_size == 8_000
