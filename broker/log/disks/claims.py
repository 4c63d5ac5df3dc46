"""A broker's claim to all its log directories, and what they know of each other (rule 46).

The controllers know one id for the disks of a broker, which is that of its first directory. Every other directory has
it in `meta.properties`, beside its own. So the broker counts as wiped only if all directories are new.

Each directory also names the others. One that is named and not there is *missing*: it has failed, is not mounted, was
replaced, or was taken out of `log.dirs`. It stays in the list until no replica waits for it any more. A new directory
may have replaced one that the others do not name because they are old copies, so it also counts as missing.
"""

import logging
from collections.abc import Callable, Sequence
from typing import Final
from uuid import UUID, uuid4

from ....node.process.file_system import FileSystem, is_out_of_space
from ....node.process.folder_owner import META_PROPERTIES
from ....proto.identifiers import BrokerId
from ..errors import DirectoryFailedError, LogDirectoryError
from ..folder.claim import FolderClaim

logger = logging.getLogger(__name__)


class FolderClaims:
    """The steps are those of `FolderClaim`. A directory whose disk fails in one of them is left out, unless it is the
    last one. Any other refusal is a mistake in the settings, and ends the start.
    """

    def __init__(self, file_system: FileSystem, folders: Sequence[str], node_id: BrokerId) -> None:
        """Claims the broker's log directories.

        :raises LogDirectoryError: one is in use or has other data, they do not belong together, or all failed
        """
        self.folders: Final = tuple(folders)
        self.claims: Final[dict[str, FolderClaim]] = {}
        self.failures: Final[dict[str, str]] = {}
        """Why directories were left out, by their paths."""
        try:
            for folder in folders:
                try:
                    self.claims[folder] = FolderClaim(file_system, folder, node_id)
                except DirectoryFailedError as error:
                    self.leave_out(folder, error)
            marked = [claim for claim in self.claims.values() if not claim.is_new]
            self._check_together(marked)
        except BaseException:
            self.release()
            raise
        self._first = (marked or list(self.claims.values()))[0].properties
        self.cluster_id: str | None = next(filter(None, (claim.properties.cluster_id for claim in marked)), None)
        self.missing: Final = self._find_missing(marked)
        """The paths that the missing directories had, by their ids."""
        self.is_marked = False
        """True while every directory has on its disk what `mark` last wanted there."""

    @property
    def log_dir_id(self) -> UUID:
        """The id that the controllers know."""
        return self._first.broker_directory_id or self._first.directory_id

    def _check_together(self, marked: Sequence[FolderClaim]) -> None:
        if self.failures and not marked:  # the broker would pass for wiped, and the failed disk would be void for good
            raise DirectoryFailedError(
                f"{'; '.join(self.failures.values())}. No other directory has data of this broker. Repair the disk, "
                "or take it out of log.dirs"
            )
        seen: dict[UUID, FolderClaim] = {}
        for claim in marked:
            own = claim.properties
            first = marked[0].properties
            if (other := seen.setdefault(own.directory_id, claim)) is not claim:
                raise LogDirectoryError(
                    f"one of {other.folder} and {claim.folder} is a copy of the other; take it out of log.dirs"
                )
            if (own.broker_directory_id or own.directory_id) != (first.broker_directory_id or first.directory_id):
                raise LogDirectoryError(
                    f"this broker has never used {marked[0].folder} and {claim.folder} together, so one of them is "
                    f"outdated; take it out of log.dirs. To use its logs all the same, delete its {META_PROPERTIES} "
                    "and the copy of that file"
                )

    def _find_missing(self, marked: Sequence[FolderClaim]) -> dict[UUID, str]:
        present = {claim.properties.directory_id for claim in marked}
        missing = {
            directory_id: path
            for claim in marked
            for directory_id, path in claim.properties.siblings
            if directory_id not in present
        }
        for folder in self.folders if marked else ():
            is_known = folder in self.claims and not self.claims[folder].is_new
            if not is_known and folder not in missing.values():
                missing[uuid4()] = folder
        return missing

    def leave_out(self, folder: str, error: DirectoryFailedError) -> None:
        """Goes on without a directory.

        :raises DirectoryFailedError: it is the last one.
        """
        if len(self.failures) + 1 == len(self.folders):
            raise error
        logger.error("log_directory_failed folder=%s error=%s", folder, error)
        self.failures[folder] = str(error)
        if (claim := self.claims.pop(folder, None)) is not None:
            claim.release()
            if not claim.is_new:
                self.missing[claim.properties.directory_id] = folder

    def check_purpose(self, *, is_for_tests: bool) -> None:
        """Checks the purpose of each directory; see `FolderClaim.check_purpose`."""
        for claim in self.claims.values():
            claim.check_purpose(is_for_tests=is_for_tests)

    def check_cluster(self, cluster_id: str) -> None:
        """Checks that all directories belong to this cluster.

        :raises LogDirectoryError: a directory has data of another cluster
        """
        for claim in self.claims.values():
            claim.check_cluster(cluster_id)

    def take(self) -> None:
        """Creates the new directories, and locks all.

        :raises LogDirectoryError: as `FolderClaim.take`
        """
        for folder, claim in tuple(self.claims.items()):
            try:
                claim.take()
            except DirectoryFailedError as error:
                self.leave_out(folder, error)

    def mark(self, cluster_id: str, on_failure: Callable[[str, OSError], None]) -> None:
        """Writes into each directory whose it is, and which others there are, unless that is written already. A full
        one that has an older list is left for a later call.

        :raises LogDirectoryError: one has data of another cluster
        :raises OSError: the disk of the only directory failed
        """
        self.cluster_id = cluster_id
        self.is_marked = True
        known = {**self.missing, **{claim.properties.directory_id: path for path, claim in self.claims.items()}}
        for folder, claim in self.claims.items():
            if claim.has_failed:
                continue
            claim.join(self.log_dir_id, known)
            try:
                claim.mark(cluster_id)
            except OSError as error:
                if is_out_of_space(error) and claim.is_in_cluster:
                    self.is_marked = False
                elif len(self.folders) == 1:
                    raise
                else:
                    on_failure(folder, error)

    def release(self) -> None:
        """Unlocks all directories. May be called twice."""
        for claim in self.claims.values():
            claim.release()
