"""A broker's claim to its data folder: nothing there changes before it is certain whose folder it is.

    step              what it does                                           what it changes
    FolderClaim(...)  reads whose data it is, and locks a used folder        nothing
    check_purpose     keeps test clusters and real ones apart                nothing
    check_cluster     compares the cluster that the controllers belong to    nothing
    take              creates and locks a new folder                         creates the folder and its lock file
    mark              makes a new folder this broker's, in this cluster      writes meta.properties

Between the first steps the broker also checks its ports. The logs are read, and repaired, after `take`.
"""

import logging
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final
from uuid import UUID, uuid4

from ....node.process.file_system import FileSystem, is_out_of_space, read_file, user_of
from ....node.process.folder_owner import LOCK, META_PROPERTIES, describe_other_owner
from ....proto.identifiers import BrokerId
from ..checkpoints.checked_checkpoint import CHECKED_CHECKPOINT
from ..errors import DirectoryFailedError, LogDirectoryError
from ..storage.run_marker import RUN_MARKER
from .meta_properties import MetaProperties, read_copy, read_meta_properties, write_meta_properties

logger = logging.getLogger(__name__)

RESTORING: Final = ".klamm_restoring"
"""This file is in the folder while `klamm restore` fills it."""
_OWN_FILES: Final = (RUN_MARKER, CHECKED_CHECKPOINT)
"""Only a broker of Klamm writes these."""


class FolderClaim:
    """The claim to one log directory. It ends with `release`, or with this process."""

    def __init__(self, file_system: FileSystem, folder: str, node_id: BrokerId) -> None:
        """Reads whose folder it is, and keeps other processes out if it was used before.

        :raises LogDirectoryError: it is in use, or has the data of another broker or program, or cannot be read
        """
        self.folder = folder
        self._file_system = file_system
        self._node_id = node_id
        self._lock: int | None = None
        self.has_failed = False  # its disk, while the broker runs
        self.was_damaged = False  # `meta.properties`; its copy has stood in for it
        self._is_unchecked = False  # a broker of Klamm has used the folder, and the copy is missing or damaged
        self._to_restore: bytes | None = None  # its content, if the file or the copy does not have it
        # Before the lock: even if it were held for a moment only, an Apache Kafka that is starting would fail.
        self._on_disk = self._look()
        self._properties = self._on_disk or MetaProperties(node_id, uuid4())
        if self._on_disk is not None:
            self._take_lock(create=False)

    @property
    def properties(self) -> MetaProperties:
        """What `meta.properties` says, or will say once a new folder is marked."""
        return self._properties

    @property
    def is_new(self) -> bool:
        """True until the folder has a `meta.properties`."""
        return self._on_disk is None

    @property
    def is_in_cluster(self) -> bool:
        """True once its `meta.properties` names the cluster."""
        return self._on_disk is not None and self._on_disk.cluster_id is not None

    def is_in_place(self) -> bool:
        """Returns False if the path leads to another folder now, or to none.

        :raises OSError: the disk failed
        """
        lock = self._lock
        file_system = self._file_system
        if lock is not None and file_system.is_same_file(lock, f"{self.folder}/{LOCK}"):
            return True
        return file_system.status(f"{self.folder}/{META_PROPERTIES}") is not None  # only the lock file was deleted

    def join(self, broker_directory_id: UUID, directories: Mapping[UUID, str]) -> None:
        """Makes `mark` write which log directories the broker has, this one among them, and their common id."""
        own = self._properties.directory_id
        self._properties = replace(
            self._properties,
            broker_directory_id=None if broker_directory_id == own else broker_directory_id,
            siblings=tuple(sorted(directory for directory in directories.items() if directory[0] != own)),
        )

    def check_purpose(self, *, is_for_tests: bool) -> None:
        """Checks that the folder was made for the same purpose: tests, or real use.

        A new folder will be marked accordingly.

        :raises LogDirectoryError: the folder was made for the other one.
        """
        if self._on_disk is None:
            self._properties = replace(self._properties, is_for_tests=is_for_tests)
        elif self._properties.is_for_tests and not is_for_tests:
            raise LogDirectoryError(
                f"{self.folder} has the data of a test cluster, in which tests may have lost or changed records; start "
                "the node with --testing, or set log.dirs to another directory"
            )
        elif is_for_tests and not self._properties.is_for_tests:
            raise LogDirectoryError(
                f"{self.folder} has the data of a real cluster, which a test could destroy; start the node without "
                "--testing, or set log.dirs to another directory"
            )

    def check_cluster(self, cluster_id: str) -> None:
        """Checks that the folder belongs to this cluster.

        :raises LogDirectoryError: the folder has data of another cluster
        """
        own = self._properties.cluster_id
        if own is not None and own != cluster_id:
            raise self._refusal(
                f"{self.folder} has data of another cluster ({own}, not {cluster_id}); set log.dirs to another "
                "directory, or controller.quorum.bootstrap.servers to the controllers of the right cluster. If these "
                "have lost their data and were formatted again, run `klamm recover`"
            )

    def take(self) -> None:
        """Creates the folder if it is new, and locks it.

        :raises LogDirectoryError: another process has taken it since, or it cannot be used
        """
        if self._lock is not None:
            return
        try:
            self._file_system.make_folder(self.folder)
        except OSError as error:
            raise self._unusable(error) from error
        self._take_lock(create=True)

    def mark(self, cluster_id: str | None) -> None:
        """Writes whose folder this is, unless that is written already.

        :raises LogDirectoryError: it has data of another cluster
        :raises OSError: the disk failed
        """
        if cluster_id is not None:
            self.check_cluster(cluster_id)
            self._properties = replace(self._properties, cluster_id=cluster_id)
        if self._properties != self._on_disk:
            write_meta_properties(self._file_system, self.folder, self._properties.encode().encode())
            self._on_disk = self._properties
            self._to_restore = None

    def repair(self) -> None:
        """Replaces a damaged `meta.properties` or its copy. On a full disk, the next start tries again.

        :raises OSError: the disk failed
        """
        if self._to_restore is not None:
            try:
                write_meta_properties(self._file_system, self.folder, self._to_restore)
            except OSError as error:
                if not is_out_of_space(error):
                    raise
            self._to_restore = None

    def restore(self) -> None:
        """Writes `meta.properties` again if it was deleted, or the next start may take the folder for another disk.
        Without the lock file it may be one, such as an empty mount point. Blocks. A failure is only logged.
        """
        file_system = self._file_system
        path = f"{self.folder}/{META_PROPERTIES}"
        if self._lock is None or self._on_disk is None:
            return
        try:
            if file_system.status(path) is None and file_system.is_same_file(self._lock, f"{self.folder}/{LOCK}"):
                write_meta_properties(file_system, self.folder, self._on_disk.encode().encode())
                logger.warning("meta_properties_restored path=%s", path)
        except OSError as error:
            logger.error("meta_properties_not_restored path=%s error=%s", path, error)

    def disk_failed(self) -> None:
        """Notes that the folder's disk has failed while the broker runs."""
        self.has_failed = True

    def release(self) -> None:
        """Unlocks the folder. May be called twice."""
        lock, self._lock = self._lock, None
        if lock is not None:
            self._file_system.close(lock)

    def _look(self) -> MetaProperties | None:
        """Returns None if the folder has no data of any owner, or lost the file that names this broker."""
        try:
            was_used = any(self._file_system.status(f"{self.folder}/{name}") is not None for name in _OWN_FILES)
            self._is_unchecked = was_used and read_copy(self._file_system, self.folder) is None
            try:
                on_disk = read_meta_properties(self._file_system, self.folder, self._node_id)
            except LogDirectoryError as error:
                raise self._refusal(str(error), type(error)) from error
            if on_disk is None:
                # After the loss of the file, the folder counts as another disk (rule 19).
                other = None if was_used else describe_other_owner(_Files(self._file_system), self.folder)
                if other is not None:
                    raise LogDirectoryError(
                        f"{self.folder} {other}. Klamm has changed nothing there; set log.dirs to a new directory"
                    )
                return None
        except OSError as error:
            raise self._unusable(error) from error
        properties = on_disk.properties
        self.was_damaged = on_disk.is_damaged
        self._to_restore = on_disk.content if on_disk.is_damaged or on_disk.lacks_copy else None
        if properties.node_id != self._node_id:
            raise self._refusal(
                f"{self.folder} has the data of broker {properties.node_id}, not of broker {self._node_id}; set "
                "log.dirs to the directory of this broker, or correct node.id"
            )
        return properties

    def _take_lock(self, *, create: bool) -> None:
        path = f"{self.folder}/{LOCK}"
        try:
            self._lock = self._file_system.lock(path, create=create)
        except BlockingIOError as error:
            raise LogDirectoryError(
                f"{self.folder} is in use by {user_of(path)}; stop that process, or set log.dirs to another directory"
            ) from error
        except FileNotFoundError as error:
            if create:
                raise self._unusable(error) from error
            return  # a folder that was restored from a copy; `take` creates the file
        except OSError as error:
            raise self._unusable(error) from error
        try:
            self._on_disk = self._look()  # another process may have had the folder in the meantime
        except BaseException:
            self.release()
            raise
        self._properties = self._on_disk or self._properties

    def _refusal(self, message: str, kind: type[LogDirectoryError] = LogDirectoryError) -> LogDirectoryError:
        """Returns the error that refuses this folder.

        Without an intact copy, damage cannot be told from a folder of another owner. Only the operator knows.
        """
        if self._is_unchecked:
            message += (
                f". If the directory does belong to this broker and this cluster, delete {self.folder}/"
                f"{META_PROPERTIES}: the broker then keeps its logs, and writes the file again. If it has the last "
                "copy of a partition, mount all its other disks, and start it once with --log-dir-lost, which deletes "
                "nothing"
            )
        return kind(message)

    def _unusable(self, error: OSError) -> LogDirectoryError:
        return DirectoryFailedError(f"cannot use the log directory {self.folder}: {error}")


class _Files:
    def __init__(self, file_system: FileSystem) -> None:
        self._file_system = file_system

    def read(self, path: str) -> bytes | None:
        try:
            return read_file(self._file_system, path)
        except FileNotFoundError:
            return None

    def names(self, folder: str) -> Sequence[str] | None:
        return self._file_system.list_folder(folder) if self._file_system.is_folder(folder) else None
