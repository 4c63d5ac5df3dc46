"""The lock of a data folder, and the two kinds of locks that other programs take on the same file."""

import errno
import fcntl
import os
import subprocess
import sys
from pathlib import Path

import pytest
from klamm.node.process.file_system import RealFileSystem, user_of

DISK = RealFileSystem()
KINDS = ("lockf", "flock")  # Java takes the first kind, many other programs the second

HOLDER = """
import fcntl, sys
file = open(sys.argv[2], "r+")
getattr(fcntl, sys.argv[1])(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
print("locked", flush=True)
sys.stdin.read()
"""


@pytest.mark.job("slow")
@pytest.mark.parametrize("kind", KINDS)
def test_a_lock_of_either_kind_is_seen_and_its_holder_named(tmp_path: Path, kind: str) -> None:
    path = tmp_path / ".lock"
    path.touch()
    before = path.stat().st_mtime_ns
    command = [sys.executable, "-c", HOLDER, kind, str(path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None and holder.stdout.readline() == b"locked\n"
        with pytest.raises(BlockingIOError):
            DISK.lock(str(path))
        assert user_of(str(path)).startswith(f"process {holder.pid} (")
        holder.communicate()
    descriptor = DISK.lock(str(path))
    assert path.stat().st_mtime_ns == before
    DISK.close(descriptor)
    assert user_of(str(path)) == "another process"


@pytest.mark.job("slow")
@pytest.mark.parametrize("kind", KINDS)
def test_other_programs_see_our_lock_until_it_is_released(tmp_path: Path, kind: str) -> None:
    path = str(tmp_path / ".lock")

    def is_free() -> bool:
        done = subprocess.run(
            [sys.executable, "-c", HOLDER, kind, path], stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
        assert done.returncode == 0 or b"BlockingIOError" in done.stderr
        return done.returncode == 0

    descriptor = DISK.lock(path)
    with pytest.raises(BlockingIOError):  # also in the same process, whose second descriptor is then closed
        DISK.lock(path)
    with open(path, "rb"):
        pass
    assert not is_free()
    DISK.close(descriptor)
    assert is_free()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has two kinds of locks")
def test_on_an_smb_share_the_first_node_gets_the_lock_and_the_second_does_not(tmp_path: Path, monkeypatch) -> None:
    """There, `flock` conflicts with a lock of `fcntl` even on the same descriptor, and the error is EACCES."""

    def of_smb(call, conflicting):
        def checked(descriptor, command, *arguments):
            if command != fcntl.LOCK_UN and conflicting in Path(f"/proc/self/fdinfo/{descriptor}").read_text("ascii"):
                raise PermissionError(errno.EACCES, "Permission denied")
            try:
                return call(descriptor, command, *arguments)
            except BlockingIOError:
                raise PermissionError(errno.EACCES, "Permission denied") from None

        return checked

    monkeypatch.setattr(fcntl, "flock", of_smb(fcntl.flock, "OFDLCK"))
    monkeypatch.setattr(fcntl, "fcntl", of_smb(fcntl.fcntl, "FLOCK"))
    descriptor = DISK.lock(str(tmp_path / ".lock"))
    with pytest.raises(BlockingIOError):
        DISK.lock(str(tmp_path / ".lock"))
    DISK.close(descriptor)


def test_a_file_that_was_deleted_while_it_was_locked_locks_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / ".lock"
    path.touch()
    locks = fcntl.flock

    def replaced(descriptor: int, operation: int) -> None:
        locks(descriptor, operation)
        (tmp_path / "new").touch()
        os.replace(tmp_path / "new", path)

    monkeypatch.setattr(fcntl, "flock", replaced)
    with pytest.raises(BlockingIOError, match="replaced"):
        DISK.lock(str(path))


def test_a_missing_file_is_created_only_if_that_is_wanted(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        DISK.lock(str(tmp_path / ".lock"), create=False)
    assert list(tmp_path.iterdir()) == []
