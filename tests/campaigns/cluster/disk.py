"""A small disk for one broker, which a fault can fill. It is a tmpfs, and keeps its data when the broker is killed."""

import errno
import os
import shutil
from pathlib import Path
from typing import Final

from campaigns.cluster.shell_command import ShellCommandError, run

_FILLER: Final = "filler"
_MEBIBYTE: Final = 1 << 20


class SmallDisk:
    """A tmpfs at `path`. If it cannot be mounted, it is a plain folder and cannot be filled."""

    def __init__(self, path: Path, size_bytes: int) -> None:
        self._path = path
        self._size_bytes = size_bytes
        self.can_fill = False

    def mount(self) -> None:
        self._path.mkdir(parents=True, exist_ok=True)
        try:
            run("mount", "-t", "tmpfs", "-o", f"size={self._size_bytes}", "klamm-chaos", str(self._path))
        except ShellCommandError:
            return  # without root, the campaign reports that it cannot fill disks
        self.can_fill = True

    def fill(self, leave_bytes: int) -> None:
        """Uses up all space except this many bytes."""
        filler = os.open(self._path / _FILLER, os.O_CREAT | os.O_WRONLY)
        try:
            while (room := os.fstatvfs(filler)).f_bavail * room.f_frsize > leave_bytes:
                try:
                    os.posix_fallocate(filler, 0, room.f_bavail * room.f_frsize - leave_bytes)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    continue  # the broker has written in the meantime
                break
        finally:
            os.close(filler)

    def free(self) -> None:
        """Undoes `fill`."""
        (self._path / _FILLER).unlink(missing_ok=True)

    def unmount(self) -> None:
        """Unmounts the disk, and leaves a copy of its files in its place."""
        if not self.can_fill:
            return
        self.free()
        kept = self._path.with_name(f"{self._path.name}-kept")
        shutil.copytree(self._path, kept, dirs_exist_ok=True)
        run("umount", "--lazy", str(self._path))
        self.can_fill = False
        self._path.rmdir()
        kept.rename(self._path)


def unmount_leftovers(folder: Path) -> None:
    """Unmounts every disk under the folder, and discards its files."""
    mounts = Path("/proc/self/mounts")  # only Linux has it, and only there are disks mounted
    for line in mounts.read_text(encoding="utf-8").splitlines() if mounts.exists() else ():
        where = line.split()[1]
        if where.startswith(f"{folder}/"):
            run("umount", "--lazy", where)
