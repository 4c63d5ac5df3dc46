"""Bytecode for the methods of dataclasses, kept between runs like that of modules.

`dataclasses` writes the source code of `__init__`, `__eq__` and the others, and compiles it, whenever a module is
imported. For the modules of a node that is a quarter of the time of all imports. So the launcher gives `dataclasses` an
`exec` that looks the source code up first. The methods are the same, and if a version of Python makes them in another
way, this has no effect. `collections` makes the `__new__` of named tuples likewise, with `eval`, and `typing`
compiles the annotation of each of their fields.

The file is in `__pycache__`, and is trusted as far as the bytecode beside it.
"""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import importlib.util
import marshal
import os
import sys
import typing
from functools import partial
from types import CodeType
from typing import Any, Final

PATH: Final = importlib.util.cache_from_source(__file__).removesuffix(".pyc") + ".methods"
ENTRIES_MAX: Final = 10_000
"""Klamm needs about 3,000. A file with more has collected those of many versions, and is begun again."""


class DataclassCache:
    """Compiled methods by their source code. A file that is missing, damaged or cannot be written only costs time."""

    def __init__(self, path: str = PATH) -> None:
        self._path = path
        self._codes = _read(path)
        self._saved = len(self._codes)

    def install(self) -> None:
        """From now on, the dataclasses and named tuples that this process defines use the cache."""
        vars(dataclasses)["exec"] = partial(self._run, "exec")
        vars(collections)["eval"] = partial(self._run, "eval")
        vars(typing)["compile"] = self._compile

    def save(self) -> None:
        """Writes the file if there is something new. Several processes may do so at once."""
        if len(self._codes) == self._saved or sys.dont_write_bytecode:
            return
        self._saved = len(self._codes)
        write_cache(self._path, marshal.dumps(self._codes))

    def _run(self, mode: str, source: str, *namespaces: Any) -> Any:
        return eval(self._compile(source, "<string>", mode), *namespaces)

    def _compile(self, source: str, file_name: str, mode: str) -> CodeType:
        if source not in self._codes:
            self._codes[source] = marshal.dumps(compile(source, file_name, mode, dont_inherit=True))
        code: CodeType = marshal.loads(self._codes[source])
        return code


def write_cache(path: str, content: bytes) -> None:
    """Replaces a file, if that is possible, by the mark of this Python's bytecode and `content`."""
    written = f"{path}.{os.getpid()}"
    try:
        with open(written, "xb") as file:
            file.write(importlib.util.MAGIC_NUMBER + content)
        os.replace(written, path)
    except OSError:
        with contextlib.suppress(OSError):
            os.unlink(written)


def _read(path: str) -> dict[str, bytes]:
    try:
        with open(path, "rb") as file:
            is_current = file.read(len(importlib.util.MAGIC_NUMBER)) == importlib.util.MAGIC_NUMBER
            codes = marshal.loads(file.read()) if is_current else None
    except (OSError, EOFError, ValueError, TypeError):
        return {}
    return codes if isinstance(codes, dict) and len(codes) <= ENTRIES_MAX else {}
