"""A real ext4 file system in an image file, whose power a test can turn off. Use it only where `in_own_network` has
made the mounts private.

As a program, it fails if this machine cannot mount such an image. Without that check, the tests would only be skipped.
"""

import fcntl
import functools
import os
import shlex
import struct
import subprocess
import sys
import tempfile
import uuid
from pathlib import Path
from typing import Final, Self

from harness.own_network import is_in_own_network, obstacle
from harness.waiting import wait_for

_SIZE_BYTES: Final = 2 << 30  # the file is sparse
_BOOT_ID: Final = "/proc/sys/kernel/random/boot_id"
_LOOP_MAJOR: Final = 7
_EXT4_IOC_SHUTDOWN: Final = 0x8004587D
_EXT4_GOING_FLAGS_NOLOGFLUSH: Final = 2


class LoopDisk:
    """The file system is mounted at `folder`."""

    def __init__(self, parent: Path) -> None:
        assert is_in_own_network(), "the mounts would be those of the machine"
        self.folder = parent / "disk"
        self._image = parent / "disk.img"
        self._boot_id = parent / "boot_id"

    def __enter__(self) -> Self:
        self.folder.mkdir()
        with self._image.open("wb") as image:
            image.truncate(_SIZE_BYTES)
        _run("mkfs.ext4", "-q", self._image)
        self._boot()
        _run("mount", "--bind", self._boot_id, _BOOT_ID)
        return self

    def __exit__(self, *_: object) -> None:
        _run("umount", "--lazy", self.folder, _BOOT_ID)
        self._image.unlink()

    def fail_power(self) -> None:
        """Stops the file system without writing its cache or its journal. All further calls to it fail."""
        descriptor = os.open(self.folder, os.O_RDONLY)
        try:
            device = os.fstat(descriptor).st_dev
            assert os.major(device) == _LOOP_MAJOR, "this is not the image"
            assert device != self._image.stat().st_dev, "this is not the image"
            fcntl.ioctl(descriptor, _EXT4_IOC_SHUTDOWN, struct.pack("I", _EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(descriptor)

    def reboot(self) -> None:
        """Mounts what has reached the image, and changes the boot id. All processes on the disk must be ending."""
        # The children of a killed process keep the disk busy for a moment.
        wait_for(lambda: subprocess.run(["umount", self.folder], capture_output=True, check=False).returncode == 0)
        self._boot()

    def _boot(self) -> None:
        self._boot_id.write_text(f"{uuid.uuid4()}\n")
        _run("mount", "-o", "loop", self._image, self.folder)


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


@functools.cache
def loop_disk_obstacle() -> str | None:
    """Returns why this machine cannot have a `LoopDisk`, or None if it can."""
    if os.geteuid() != 0:
        return "it needs root, to mount a file system"
    with tempfile.TemporaryDirectory() as folder:
        steps = "truncate -s 8M image && mkfs.ext4 -q image && mkdir disk && mount -o loop image disk && umount disk"
        return obstacle(("sh", "-c", f"cd {shlex.quote(folder)} && {steps}"))


if __name__ == "__main__" and (reason := loop_disk_obstacle()):
    sys.exit(f"THE POWER OF A DISK CANNOT BE TURNED OFF HERE: {reason}")
