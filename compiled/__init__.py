"""The few modules that an install compiles if it can, and the finder that loads their libraries (docs/install.md).

The libraries lie in a folder that is named by a hash of their source, where Python would not look by itself. So an
edit in a clone is never hidden: no folder has the new name, and the source runs until it is compiled again.
"""

import os
import sys
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, ModuleSpec
from importlib.util import source_hash, spec_from_file_location

MODULES = (
    "broker.log.upkeep.compaction.batch_filter",
    "broker.log.upkeep.compaction.offset_map",
    "proto.records.check",
    "proto.records.cursor",
    "proto.records.scan",
    "tables.formats.avro_reader",
    "tables.long_fractions",
    "tables.raw_columns",
)
"""Loops over the bytes of records. The last parts of their names must differ, because they name the libraries."""
SHARED_LIBRARY = "all"
"""It has the code of all modules, so that they call each other directly. A module's own library only loads it."""

_HERE = os.path.dirname(__file__)
_NAMES = frozenset(f"klamm.{module}" for module in MODULES)
_chosen: list[str | None] = []  # the folder that this process loads from, once that is decided


def source_paths() -> list[str]:
    """Returns the files that are compiled."""
    return [os.path.join(os.path.dirname(_HERE), *module.split(".")) + ".py" for module in MODULES]


def library_folder() -> str:
    """Returns the folder for the libraries of the source as it is now."""
    sources = []
    for path in source_paths():
        with open(path, "rb") as file:
            sources.append(file.read())
    return os.path.join(_HERE, f"v{source_hash(b'\0'.join(sources)).hex()}")


def has_libraries(folder: str) -> bool:
    """Returns True if the folder has them for this Python and this machine."""
    return os.path.exists(os.path.join(folder, f"{SHARED_LIBRARY}__mypyc{EXTENSION_SUFFIXES[0]}"))


def is_compiled() -> bool:
    """Returns True if this process loads the libraries. The answer never changes, and loads nothing."""
    if not _chosen:
        try:
            folder = library_folder()
        except OSError:  # a frozen or zipped program has no such files
            folder = None
        _chosen.append(folder if folder and has_libraries(folder) else None)
    return _chosen[0] is not None


def use_source() -> None:
    """Makes this process run the source, unless it has decided already. Compiled code cannot be patched."""
    _chosen.append(None)


class Finder:
    """The entry in `sys.meta_path`."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in _NAMES or not is_compiled():
            return None
        library = f"{_chosen[0]}{os.sep}{name.rpartition('.')[2]}{EXTENSION_SUFFIXES[0]}"
        return spec_from_file_location(name, library, loader=ExtensionFileLoader(name, library))


sys.meta_path.insert(0, Finder)
