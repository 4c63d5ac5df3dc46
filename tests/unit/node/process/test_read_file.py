"""Reading a whole file, with as few system calls as is safe."""

import errno
import os
from pathlib import Path

import pytest
from klamm.node.process.file_system import RealFileSystem, read_file


@pytest.mark.parametrize("size", [0, 1, 512, 65_536, 65_537, 200_000])
def test_a_file_of_any_size_is_read_to_its_end(tmp_path: Path, size: int) -> None:
    data = os.urandom(size)
    (tmp_path / "file").write_bytes(data)
    assert read_file(RealFileSystem(), str(tmp_path / "file")) == data


def test_a_file_of_another_user_is_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real_open = os.open

    def as_another_user(path: str, flags: int, mode: int) -> int:
        if flags & getattr(os, "O_NOATIME", 0):
            raise PermissionError(errno.EPERM, "Operation not permitted")
        return real_open(path, flags, mode)

    (tmp_path / "file").write_bytes(b"data")
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", as_another_user)
        assert read_file(RealFileSystem(), str(tmp_path / "file")) == b"data"


def test_a_bad_sector_does_not_pass_for_the_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def pread(descriptor: int, _: int, position: int) -> bytes:
        """Linux returns what it could read, and fails at the next call."""
        if position:
            raise OSError(errno.EIO, "Input/output error")
        return os.pread(descriptor, 512, 0)

    (tmp_path / "file").write_bytes(bytes(1_000))
    disk = RealFileSystem()
    monkeypatch.setattr(disk, "pread", pread)
    with pytest.raises(OSError, match="Input/output"):
        read_file(disk, str(tmp_path / "file"))
