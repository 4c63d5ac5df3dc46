"""A store in a local folder, for clusters on one machine. Each key is a path."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import TypeVar

from ...cluster.process.file_system import FileSystem, remove_if_present, write_file_atomically
from ...proto.records.batch import Buffer
from .store import BucketError, Listed, MissingObjectError

T = TypeVar("T")


class FolderStore:
    """See `Store`."""

    def __init__(self, file_system: FileSystem, folder: str) -> None:
        self._files = file_system
        self._folder = folder

    async def put(self, key: str, data: Buffer) -> None:
        def write() -> None:
            folders = f"{self._folder}/{key}".rsplit("/", key.count("/") + 1)[:-1]
            self._files.make_folder("/".join(folders))
            write_file_atomically(self._files, f"{self._folder}/{key}", bytes(data))
            for depth in range(len(folders), 0, -1):
                self._files.sync_folder("/".join(folders[:depth]))

        await self._call(write)

    async def get(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        def read() -> bytes:
            path = f"{self._folder}/{key}"
            if (status := self._files.status(path)) is None:
                raise MissingObjectError(f"{key} is missing")
            descriptor = self._files.open(path, read_only=True)
            try:
                return self._files.pread(descriptor, (status.size if end is None else end) - start, start)
            finally:
                self._files.close(descriptor)

        return await self._call(read)

    async def list(self, prefix: str) -> AsyncIterator[Listed]:
        def walk(prefix: str) -> tuple[Listed, ...]:
            found: tuple[Listed, ...] = ()
            folder = f"{self._folder}/{prefix}"[:-1]
            for name in self._files.list_folder(folder) if self._files.is_folder(folder) else ():
                if self._files.is_folder(f"{folder}/{name}"):
                    found += walk(f"{prefix}{name}/")
                elif status := self._files.status(f"{folder}/{name}"):
                    found += (Listed(prefix + name, status.size),)
            return found

        for each in await self._call(lambda: walk(prefix)):
            yield each

    async def delete(self, key: str) -> None:
        await self._call(lambda: remove_if_present(self._files, f"{self._folder}/{key}"))

    async def _call(self, work: Callable[[], T]) -> T:
        try:
            return await asyncio.to_thread(work)
        except OSError as error:
            raise BucketError(str(error)) from error
