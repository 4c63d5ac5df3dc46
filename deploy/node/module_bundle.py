"""The bytecode of the launcher's modules in one file, which saves it a tenth of the time of its imports.

Python asks several finders for each module, and then opens a file. The bundle needs one `stat` and one read. It has
only source files in packages, and serves one only while that file and its folder are unchanged. Everything else is left
to Python. The file is in `__pycache__`, and is trusted as far as the bytecode beside it.
"""

from __future__ import annotations

import contextlib
import importlib.util
import marshal
import os
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import CodeType, ModuleType
from typing import Final

from .dataclass_cache import write_cache

PATH: Final = importlib.util.cache_from_source(__file__).removesuffix(".pyc") + ".bundle"
_HEAD_BYTES: Final = len(importlib.util.MAGIC_NUMBER) + 4  # then the size of the index; the index; the bytecode

Stamp = tuple[int, int, int]
"""When a source file was changed, its size, and when its folder was changed."""
Entry = tuple[str, Stamp, str, int, int]
"""The source file, its stamp, its .pyc file, and the position and size of its bytecode after the index."""


class ModuleBundle:
    """A finder for `sys.meta_path`. A file that is missing, damaged or cannot be written only costs time."""

    def __init__(self, path: str = PATH) -> None:
        self._path = path
        self._descriptor: int | None = None
        self._index: dict[tuple[str, str], Entry] = {}  # by the folder of the package, and the module's name
        self._start = 0
        self._folder_times: dict[str, int] = {}
        self._missed: list[tuple[str, str]] = []
        self._added: dict[tuple[str, str], tuple[Entry, bytes]] = {}

    def install(self) -> None:
        """From now on, imports look here first."""
        with contextlib.suppress(OSError, EOFError, ValueError, TypeError):
            self._descriptor = os.open(self._path, os.O_RDONLY)
            head = os.read(self._descriptor, _HEAD_BYTES)
            if head.startswith(importlib.util.MAGIC_NUMBER):
                size = int.from_bytes(head[-4:])
                self._index, self._start = dict(marshal.loads(os.read(self._descriptor, size))), _HEAD_BYTES + size
        sys.meta_path.insert(0, self)

    def remove(self) -> None:
        """Undoes `install`."""
        sys.meta_path.remove(self)
        if self._descriptor is not None:
            os.close(self._descriptor)
        self._descriptor = None

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> ModuleSpec | None:
        if not isinstance(path, list) or len(path) != 1:
            return None
        entry = self._index.get((path[0], name))
        if entry is None or entry[1] != self._stamp(entry[0]):
            self._missed.append((path[0], name))
            return None
        source = entry[0]
        spec = ModuleSpec(name, _Loader(name, self, entry), origin=source)
        spec.has_location, spec.cached = True, entry[2]
        if source.endswith("/__init__.py"):
            spec.submodule_search_locations = [os.path.dirname(source)]
        return spec

    def read(self, entry: Entry) -> bytes:
        """The bytecode of an entry; none after `remove`."""
        return b"" if self._descriptor is None else os.pread(self._descriptor, entry[4], self._start + entry[3])

    def save(self) -> None:
        """Writes the file if modules were imported that it lacks. Several processes may do so at once."""
        missed, self._missed = self._missed, []
        if sys.dont_write_bytecode or not missed or not os.access(os.path.dirname(self._path), os.W_OK):
            return
        new = {key: found for key in missed if (found := self._compiled(key[1])) is not None}
        if not new:
            return
        self._added |= new
        kept = {key: (old, self.read(old)) for key, old in self._index.items() if old[1] == self._stamp(old[0])}
        index, content = {}, bytearray()
        for key, (entry, code) in (kept | self._added).items():
            index[key] = (*entry[:3], len(content), len(code))
            content += code
        head = marshal.dumps(index)
        write_cache(self._path, len(head).to_bytes(4) + head + content)

    def _compiled(self, name: str) -> tuple[Entry, bytes] | None:
        module = sys.modules.get(name)
        spec = module.__spec__ if type(module) is ModuleType else None  # a look would import one that is deferred
        if spec is None or spec.name != name or type(spec.loader) is not SourceFileLoader or spec.cached is None:
            return None
        if (stamp := self._stamp(spec.loader.path)) is None:  # before the file is read, in case it changes
            return None
        try:
            return (spec.loader.path, stamp, spec.cached, 0, 0), marshal.dumps(spec.loader.get_code(name))
        except (OSError, ImportError, SyntaxError):
            return None

    def _stamp(self, source: str) -> Stamp | None:
        """The folder counts, because Python would prefer an extension module that has come to be there."""
        folder = source.rpartition("/")[0]
        try:
            if folder not in self._folder_times:
                self._folder_times[folder] = os.stat(folder).st_mtime_ns
            status = os.stat(source)
        except OSError:
            return None
        return status.st_mtime_ns, status.st_size, self._folder_times[folder]


class _Loader(SourceFileLoader):
    def __init__(self, name: str, bundle: ModuleBundle, entry: Entry) -> None:
        super().__init__(name, entry[0])
        self._bundle = bundle
        self._entry = entry

    def get_code(self, fullname: str) -> CodeType | None:
        try:
            code = marshal.loads(self._bundle.read(self._entry))
        except (OSError, EOFError, ValueError, TypeError):
            code = None
        return code if isinstance(code, CodeType) and code.co_filename == self.path else super().get_code(fullname)
