"""Notes the broker epoch, and the boot id of the machine, under which a data folder is written.

Neither a killed process nor a machine that lost power leaves a clean-shutdown marker (KIP-966). But kill -9 takes
nothing from a log, because the kernel has everything that was written. The system's boot id tells the two apart: if it
is the same as when the broker registered, the machine was not off, and the log is intact.

The flag "synced" says that the run has synced all that it acknowledged. Then a power failure takes nothing that anybody
relies on either, and the boot id does not matter. The flag is cleared on disk before any log acknowledges without a
sync. A run that begins with unsynced records of the last one in the page cache has none.

A copy of the folder that was made while the broker ran has the marker too, but not the later records. So the marker
names the lock file by its inode and the time of its last change, which a copy does not keep (rule 40).

A log that fails removes the marker, because after a failed sync the kernel may have dropped data. If the disk allows
neither removing nor overwriting it, it stays valid; the broker's log tells the operator.
"""

import json
import logging
import threading
from typing import Final, NamedTuple

from ....node.process.file_system import FileSystem, remove_if_present, write_file_atomically
from ....node.process.folder_owner import LOCK
from ....proto.identifiers import BrokerEpoch
from ..errors import CorruptFileError
from ..formats.checked_file import read_small_file

logger = logging.getLogger(__name__)

RUN_MARKER: Final = ".klamm_run"
_VERSION: Final = 0


class MarkedRun(NamedTuple):
    """What the marker says of the last process."""

    broker_epoch: BrokerEpoch | None = None  # None: the logs may be incomplete
    kept_power: bool = False  # the machine has not been off since
    may_be_unsynced: bool = False  # acknowledged records may be only in the page cache, and recovery leaves them there
    is_missing: bool = False  # or unreadable, as after a log has failed


class RunMarker:
    """The marker of one data folder. Any thread may call it; all calls block."""

    def __init__(self, file_system: FileSystem, folder: str) -> None:
        self._file_system = file_system
        self._folder = folder
        self._path = f"{folder}/{RUN_MARKER}"
        self._lock_path = f"{folder}/{LOCK}"
        # Held from the check of `may_be_written` until the marker is written, so that it cannot reappear after its
        # removal.
        self._lock = threading.Lock()
        self.may_be_written = True
        """False once a log of this process has failed. Then only recovery can tell what is left."""
        self._is_synced = False
        self._flagged_epoch: BrokerEpoch | None = None  # that of a marker with the flag, if one may be on the disk

    def read(self) -> MarkedRun:
        """Reads the marker of the last process.

        :raises OSError: the disk failed.
        """
        try:
            content = json.loads(read_small_file(self._file_system, self._path))
            if content["version"] != _VERSION:
                return MarkedRun(is_missing=True)
            kept_power = content["bootId"] == self._file_system.boot_id()
            is_synced = content.get("synced") is True
            if not kept_power and not is_synced:
                return MarkedRun()
            if content["lockFile"] != self._file_system.file_id(self._lock_path):
                logger.warning("data_folder_is_a_copy path=%s", self._path)
                return MarkedRun(kept_power=kept_power, may_be_unsynced=kept_power)
            return MarkedRun(BrokerEpoch(int(content["brokerEpoch"])), kept_power, may_be_unsynced=not is_synced)
        except FileNotFoundError, CorruptFileError, ValueError, KeyError, TypeError, AttributeError, OverflowError:
            return MarkedRun(is_missing=True)

    def take(self, *, is_synced: bool) -> None:
        """Removes the marker, until the logs are recovered. The caller must sync the folder.

        :param is_synced: True if all that earlier runs have acknowledged is on the disk after the recovery.
        :raises OSError: the disk failed.
        """
        self._is_synced = is_synced
        remove_if_present(self._file_system, self._path)

    def write(self, broker_epoch: BrokerEpoch) -> None:
        """Notes the epoch of a registration, before anything is written under it. Without a boot id, or if writing
        fails, there is no marker. Then the logs are only trusted less at the next start.
        """
        with self._lock:
            self._write(broker_epoch)

    def clear_synced(self) -> bool:
        """Clears the flag for the rest of the run. Returns False if the disk may still have it."""
        with self._lock:
            self._is_synced = False
            if self._flagged_epoch is not None:
                self._write(self._flagged_epoch)
            return self._flagged_epoch is None

    def revoke(self) -> None:
        """Removes the marker for good, because a log has failed and nobody knows how much of it is on disk."""
        self.may_be_written = False
        self.remove()

    def remove(self) -> None:
        """Removes the marker until the next registration."""
        with self._lock:
            self._remove()

    def _write(self, broker_epoch: BrokerEpoch) -> None:
        boot_id = self._file_system.boot_id()
        if not self.may_be_written or boot_id is None:
            self._remove()
            return
        content = {"version": _VERSION, "brokerEpoch": broker_epoch, "bootId": boot_id, "synced": self._is_synced}
        if self._is_synced:
            self._flagged_epoch = broker_epoch
        try:
            content["lockFile"] = self._file_system.file_id(self._lock_path)
            write_file_atomically(self._file_system, self._path, json.dumps(content, separators=(",", ":")).encode())
            self._file_system.sync_folder(self._folder)
        except OSError as error:
            logger.error("run_marker_not_written path=%s epoch=%d error=%s", self._path, broker_epoch, error)
            self._remove()
            return
        if not self._is_synced:
            self._flagged_epoch = None

    def _remove(self) -> None:
        try:
            self._unlink_or_empty()
            if self._flagged_epoch is not None:  # without the flag, a power failure voids the marker in any case
                self._file_system.sync_folder(self._folder)
                self._flagged_epoch = None
        except OSError as error:
            logger.error("run_marker_still_valid path=%s error=%s", self._path, error)

    def _unlink_or_empty(self) -> None:
        try:
            remove_if_present(self._file_system, self._path)
        except OSError as error:
            logger.warning("run_marker_not_removed path=%s error=%s", self._path, error)
            descriptor = self._file_system.open(self._path)
            try:
                self._file_system.truncate(descriptor, 0)
                self._file_system.sync(descriptor)
            finally:
                self._file_system.close(descriptor)
