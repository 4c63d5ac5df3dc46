"""A disk in memory that keeps changes of names in order, as ext4, XFS and others do with their journals.

After a power failure, `FakeFileSystem` has some of the new names, and all that were removed. Here, each folder is as it
was at some moment since it was synced: all changes of names up to then are there, also removals, and no later one.
"""

from collections import defaultdict
from random import Random

from harness.fake_file_system import FakeFileSystem, _File, _parent

type _Change = tuple[tuple[str, _File | None], ...]
"""Paths with their new files; None: removed."""


class JournalingFileSystem(FakeFileSystem):
    """Set `in_order` to False to make a power failure like that of a `FakeFileSystem`."""

    def __init__(self) -> None:
        super().__init__()
        self.in_order = True
        self._changes: defaultdict[str, list[_Change]] = defaultdict(list)  # since the last sync of each folder

    def open(self, path: str, *, create: bool = False, read_only: bool = False) -> int:
        is_new = path not in self.files
        descriptor = super().open(path, create=create, read_only=read_only)
        if is_new:
            self._changes[_parent(path)].append(((path, self.files[path]),))
        return descriptor

    def replace(self, source: str, target: str, /) -> None:
        super().replace(source, target)
        if target in self.files:
            self._changes[_parent(target)].append(((source, None), (target, self.files[target])))

    def remove(self, path: str, /) -> None:
        super().remove(path)
        self._changes[_parent(path)].append(((path, None),))

    def sync_folder(self, path: str) -> None:
        super().sync_folder(path)
        self._changes[path].clear()

    def power_failure(self, random: Random) -> None:
        if self.in_order:
            for folder in sorted(self.folders):
                self._go_back(folder, random)
        super().power_failure(random)
        self._changes.clear()

    def _go_back(self, folder: str, random: Random) -> None:
        names = dict(self._durable_names.get(folder, {}))
        changes = self._changes[folder]
        for change in changes[: random.randint(0, len(changes))]:
            for path, file in change:
                if file is None:
                    names.pop(path, None)
                else:
                    names[path] = file
        self._durable_names[folder] = names
        self.files = {path: file for path, file in self.files.items() if _parent(path) != folder} | names
