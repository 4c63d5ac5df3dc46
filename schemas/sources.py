"""Reads a schema from the user's own files or Python code. Nothing that a registry or a record says gets here."""

from __future__ import annotations

import importlib
import json
import re
import sys
from collections.abc import Sequence
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from .schema import Import, InvalidSchemaError, Schema, SchemaType

_TYPES: Final = {".avsc": SchemaType.AVRO, ".proto": SchemaType.PROTOBUF, ".json": SchemaType.JSON}
_MODEL: Final = re.compile(r"[A-Za-z_][\w.]*:[A-Za-z_]\w*")
_BUILT_IN: Final = ("google/protobuf/", "google/type/", "confluent/")
"""Every registry has these files."""
_IMPORT: Final = re.compile(
    r"""//[^\n]*|/\*.*?\*/|\bimport\s*(?:public\s*|weak\s*)?["']([^"'\n]*)["']|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'""",
    re.DOTALL,
)
"""Also matches comments and strings, so that nothing in them counts as an import."""


class SourceOptions(NamedTuple):
    """How to read a source."""

    type: SchemaType | None = None
    """None: the end of the file's name says it."""
    proto_paths: Sequence[Path] = ()
    """Where imports are. Without any, beside the file and in the current folder."""
    provided: Sequence[str] = ()
    """Imports that come from a registry instead."""


def read_source(source: str, options: SourceOptions) -> Schema:
    """Reads a file, with the .proto files that it imports, or the JSON Schema of a pydantic model `module:Class`.

    :raises InvalidSchemaError: its format is unknown, or an import or the model cannot be found
    :raises OSError: a file cannot be read
    """
    path = Path(source)
    if _MODEL.fullmatch(source) and not path.exists():
        return Schema(SchemaType.JSON, _model_schema(source))
    text = path.read_text(encoding="utf-8-sig")
    schema_type = options.type or _TYPES.get(path.suffix.lower())
    if schema_type is None:
        raise InvalidSchemaError(f"the name {source} must end with .avsc, .proto or .json, which tells the format")
    if schema_type is not SchemaType.PROTOBUF:
        if options.type is None and schema_type is SchemaType.JSON and re.search(r'"type"\s*:\s*"record"', text):
            raise InvalidSchemaError(f"{source} looks like Avro, not JSON Schema; name it .avsc, or use --type")
        return Schema(schema_type, text)
    return Schema(
        schema_type, text, _read_imports(text, options.proto_paths or (path.parent, Path()), options.provided)
    )


def imported_names(text: str) -> list[str]:
    """The files that a .proto file imports itself, apart from those that are built in."""
    names = (found[1] for found in _IMPORT.finditer(text) if found[1] is not None)
    return [name for name in dict.fromkeys(names) if not name.startswith(_BUILT_IN)]


def _read_imports(text: str, folders: Sequence[Path], provided: Sequence[str]) -> tuple[Import, ...]:
    found: dict[str, str] = {}

    def add(text: str, chain: tuple[str, ...]) -> None:
        for name in imported_names(text):
            if name in chain:
                raise InvalidSchemaError(f"the imports form a cycle: {' -> '.join((*chain, name))}")
            if name not in found and name not in provided:
                imported = _find(name, folders).read_text(encoding="utf-8-sig")
                add(imported, (*chain, name))
                found[name] = imported

    add(text, ())
    return tuple(Import(*each) for each in found.items())


def _find(name: str, folders: Sequence[Path]) -> Path:
    if Path(name).is_absolute() or ".." in PurePosixPath(name).parts or "\\" in name:
        raise InvalidSchemaError(f"the import {name!r} must be a relative path without '..'")
    for folder in folders:
        if (folder / name).is_file():
            return folder / name
    searched = " or ".join(dict.fromkeys(map(str, folders)))
    raise InvalidSchemaError(f"the import {name!r} is not in {searched}; name its folder with --proto-path")


def _model_schema(source: str) -> str:
    module, _, name = source.partition(":")
    folder = str(Path.cwd())
    sys.path.insert(0, folder)  # as uvicorn and gunicorn do
    try:
        model = getattr(importlib.import_module(module), name)
        if not hasattr(model, "model_json_schema"):
            raise TypeError("it is not a pydantic 2 model")
        return json.dumps(model.model_json_schema())
    except Exception as error:  # the user's module can raise anything
        raise InvalidSchemaError(f"{source} cannot be loaded: {type(error).__name__}: {error}") from error
    finally:
        sys.path.remove(folder)
