"""A store in a local folder, for clusters on one machine. Each key is a path, and several processes may share it.

An object is written in `.incoming`, synced and renamed. The folder itself is never created, because a missing one may
be a disk that is not mounted.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final

from ...node.process.file_system import FileSystem, remove_if_present, write_all
from ...proto.records.batch import Buffer
from .store import BucketError, Listed, MissingObjectError

_THREADS: Final = ThreadPoolExecutor(8, "bucket")
"""Not those of the event loop: a share that hangs must not keep the logs from being synced."""
_ABANDONED_MS: Final = 3_600_000


class FolderStore:
    """A `Store` whose objects are files."""

    def __init__(self, file_system: FileSystem, folder: str, timeout_ms: int = 30_000) -> None:
        self._files = file_system
        self._folder = folder
        self._timeout_ms = timeout_ms

    async def put(self, key: str, data: Buffer) -> None:
        await self._call(self._write, key, data)

    async def get(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        return await self._call(self._read, key, start, end)

    async def list(self, prefix: str) -> AsyncIterator[Listed]:
        prefixes = [prefix]
        while prefixes:
            for entry in await self._call(self._entries, prefixes.pop()):
                if entry.key.endswith("/"):
                    prefixes.append(entry.key)
                else:
                    yield entry

    async def delete(self, key: str) -> None:
        await self._call(self._remove, key)

    async def _call[T](self, work: Callable[..., T], key: str, *arguments: object) -> T:
        def run() -> T:
            if not self._files.is_folder(self._folder):
                raise BucketError(f"there is no folder {self._folder}; create it, or mount its disk")
            return work(key, *arguments)

        if "/." in f"/{key}":  # keys also come from objects, and must not lead out of the folder
            raise BucketError(f"{key!r} is no valid key")
        try:
            async with asyncio.timeout(self._timeout_ms / 1000):
                return await asyncio.get_running_loop().run_in_executor(_THREADS, run)
        except OSError as error:
            raise BucketError(f"{self._folder}: {error.strerror or 'no answer in time'}") from error

    def _parents(self, key: str) -> tuple[str, ...]:
        """Returns the folders that hold an object, from the innermost to the store's own."""
        path = f"{self._folder}/{key}"
        parents = []
        for _ in key.split("/"):
            path, _, _ = path.rpartition("/")
            parents.append(path)
        return tuple(parents)

    def _write(self, key: str, data: Buffer) -> None:
        files = self._files
        incoming = f"{self._folder}/.incoming"
        parents = self._parents(key)
        files.make_folder(incoming)
        draft = f"{incoming}/{os.urandom(8).hex()}"
        descriptor = files.open(draft, create=True)
        try:
            self._remove_abandoned(incoming, draft)
            write_all(files, descriptor, data, 0)
            files.sync(descriptor)
            while files.status(draft) is not None:
                with suppress(FileNotFoundError):  # a delete has just removed a folder that was empty
                    files.make_folder(parents[0])
                    files.replace(draft, f"{self._folder}/{key}")
                    break
            else:
                raise BucketError(f"{draft} was deleted while it was written")
        finally:
            files.close(descriptor)
            remove_if_present(files, draft)
        for folder in parents:
            files.sync_folder(folder)

    def _remove_abandoned(self, incoming: str, draft: str) -> None:
        """Removes what crashed processes have left. The new draft tells the time of the disk's own clock."""
        now = self._files.status(draft)
        for name in self._files.list_folder(incoming):
            path = f"{incoming}/{name}"
            status = self._files.status(path)
            if now and status and now.modified_ms - status.modified_ms > _ABANDONED_MS:
                remove_if_present(self._files, path)

    def _read(self, key: str, start: int, end: int | None) -> bytes:
        path = f"{self._folder}/{key}"
        try:
            descriptor = self._files.open(path, read_only=True)
        except FileNotFoundError:
            raise MissingObjectError(f"{key} is missing") from None
        try:
            if (status := self._files.status(path)) is None:
                raise MissingObjectError(f"{key} is missing")
            parts = []
            end = status.size if end is None else min(end, status.size)
            while start < end and (part := self._files.pread(descriptor, end - start, start)):
                parts.append(part)
                start += len(part)
            return b"".join(parts)
        finally:
            self._files.close(descriptor)

    def _entries(self, prefix: str) -> tuple[Listed, ...]:
        """Returns the objects of one folder, and its folders with a slash at their end."""
        files = self._files
        folder = f"{self._folder}/{prefix}".removesuffix("/")
        try:
            names = files.list_folder(folder)
        except FileNotFoundError:
            return ()
        entries = []
        for name in names:
            if name.startswith("."):
                continue
            path = f"{folder}/{name}"
            # In this order, a folder that is removed meanwhile is not taken for an object.
            key = f"{prefix}{name}/" if files.is_folder(path) else prefix + name
            status = files.status(path)
            if status is not None:
                entries.append(Listed(key, status.size))
        return tuple(entries)

    def _remove(self, key: str) -> None:
        remove_if_present(self._files, f"{self._folder}/{key}")
        with suppress(OSError):  # a folder is not empty
            for folder in self._parents(key)[:-1]:
                self._files.remove_empty_folder(folder)
