"""Runs the nodes of a local cluster on disks that hang or are slow when a test says so.

A node runs this file in place of its own module. A fault lasts while a file with its name is in the node's folder.
"""

import os
import runpy
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from klamm.deploy.local import LocalCluster
    from klamm.deploy.machine.layout import NodeSpec

SYNCS_HANG: Final = "syncs-hang"
LARGE_READS_HANG: Final = "large-reads-hang"
SYNCS_ARE_SLOW: Final = "syncs-are-slow"
"""The disk does one sync at a time, in the order of their arrival, and needs `SLOW_SYNC_S` for each."""

SLOW_SYNC_S: Final = 0.4
LARGE_READ_BYTES: Final = 256 << 10


def on_imitated_disk(spec: NodeSpec, *, new_quorum: bool) -> list[str]:
    """The `command` of a `LocalCluster`."""
    # Imported here, because a node must replace the calls of `os` before Klamm's modules keep references to them.
    from klamm.deploy.machine.node_process import node_command

    command = node_command(spec, new_quorum=new_quorum)
    return [sys.executable, "-P", __file__, *command[command.index("-m") + 1 :]]


@contextmanager
def disk_fault(cluster: LocalCluster, fault: str, *broker_ids: int) -> Iterator[None]:
    """The disks of these brokers have the fault inside this context."""
    flags = [cluster.layout.node(broker_id).folder / fault for broker_id in broker_ids]
    for flag in flags:
        flag.touch()
    try:
        yield
    finally:
        for flag in flags:
            flag.unlink()


class _Disk:
    """The disk of this process, whose working folder is that of its node."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._busy_until_s = 0.0
        self._places: dict[int, float] = {}  # by thread

    def syncing(self, sync: Callable[[Any], None]) -> Callable[[Any], None]:
        def imitated(descriptor: Any) -> None:
            self._wait_in_queue()
            _wait_while(SYNCS_HANG)
            sync(descriptor)

        return imitated

    def reading(self, pread: Callable[[int, int, int], bytes]) -> Callable[[int, int, int], bytes]:
        def imitated(descriptor: int, size: int, position: int) -> bytes:
            if size >= LARGE_READ_BYTES:
                _wait_while(LARGE_READS_HANG)
            return pread(descriptor, size, position)

        return imitated

    def beginning(self, begin: Callable[..., int]) -> Callable[..., int]:
        """Gives a sync its place when the broker begins to time it. Under load, dozens could overtake it later."""

        def imitated(*arguments: Any) -> int:
            with self._lock:
                if threading.current_thread().name == "sync":
                    self._places[threading.get_ident()] = self._take_place()
                return begin(*arguments)

        return imitated

    def _take_place(self) -> float:
        """Returns when a sync that arrives now ends."""
        if not os.path.exists(SYNCS_ARE_SLOW):
            return 0.0
        self._busy_until_s = max(self._busy_until_s, time.monotonic()) + SLOW_SYNC_S
        return self._busy_until_s

    def _wait_in_queue(self) -> None:
        with self._lock:
            end_s = self._places.pop(threading.get_ident(), None) or self._take_place()
        time.sleep(max(end_s - time.monotonic(), 0))


def _wait_while(fault: str) -> None:
    while os.path.exists(fault):
        time.sleep(0.05)


if __name__ == "__main__":
    disk = _Disk()
    os.fsync, os.fdatasync, os.pread = disk.syncing(os.fsync), disk.syncing(os.fdatasync), disk.reading(os.pread)
    from klamm.broker.log.storage.disk_calls import DiskCalls

    DiskCalls.begin = disk.beginning(DiskCalls.begin)  # type: ignore[method-assign]
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
