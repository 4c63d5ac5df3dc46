"""Reads a schema from the user's own files or Python code. Nothing that a registry or a record says gets here."""

import base64
import importlib
import json
import os
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from ..base.escaping import Lines, printable
from ..base.text_files import read_text
from ..proto.errors import KafkaConfigurationError
from .mistaken_json import refuse_mistaken_json
from .model_schema import BUILT_IN_FOLDERS, schema_of_model
from .schema import Import, InvalidSchemaError, Schema, SchemaType

_TYPES: Final = {".avsc": SchemaType.AVRO, ".proto": SchemaType.PROTOBUF, ".json": SchemaType.JSON}
_MODEL: Final = re.compile(r"[A-Za-z_][\w.]*:[A-Za-z_]\w*")
LATEST: Final = "latest"
_OF_JSON_SCHEMA: Final = frozenset({"$schema", "$ref", "$defs", "properties", "oneOf", "anyOf", "allOf", "enum"})
_TYPES_OF_JSON_SCHEMA: Final = ("object", "integer", "number")
_DESCRIPTOR: Final = re.compile(r"[A-Za-z0-9+/]+={0,2}")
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
    is_open: Callable[[], bool] = lambda: False
    """Called only for a model: whether its subject has an open JSON Schema."""


def read_source(source: str, options: SourceOptions) -> Schema:
    """Reads a file, with the .proto files that it imports, or the schema of a type `module:Class`.

    :raises InvalidSchemaError: it is no schema, its format is unknown, or an import or the model cannot be found
    :raises OSError: a file cannot be read
    """
    path = Path(source)
    if _MODEL.fullmatch(source) and not path.exists():
        return _model_schema(source, is_open=options.is_open())
    text = read_text(path, KafkaConfigurationError)
    schema_type = options.type or _TYPES.get(path.suffix.lower())
    if schema_type is None:
        raise InvalidSchemaError(f"the name {source} must end with .avsc, .proto or .json, which tells the format")
    if options.type is None and schema_type is SchemaType.JSON and re.search(r'"type"\s*:\s*"record"', text):
        raise InvalidSchemaError(f"{source} looks like Avro, not JSON Schema; name it .avsc, or use --type")
    refuse_mistaken_json(schema_type, text, source)
    if schema_type is not SchemaType.PROTOBUF:
        return Schema(schema_type, text)
    return Schema(
        schema_type, text, _read_imports(text, options.proto_paths or (path.parent, Path()), options.provided)
    )


def imported_names(text: str) -> list[str]:
    """Returns the files that a .proto file or its descriptor imports itself, apart from those that are built in."""
    names = _imports_of_descriptor(text) or [match[1] for match in _IMPORT.finditer(text) if match[1] is not None]
    return [name for name in dict.fromkeys(names) if not name.startswith(BUILT_IN_FOLDERS)]


def _imports_of_descriptor(text: str) -> list[str]:
    if not _DESCRIPTOR.fullmatch(text):
        return []
    from google.protobuf.descriptor_pb2 import FileDescriptorProto
    from google.protobuf.message import DecodeError

    try:
        return list(FileDescriptorProto.FromString(base64.b64decode(text)).dependency)
    except ValueError, DecodeError:
        return []  # the registry will say what is wrong with it


def _read_imports(text: str, folders: Sequence[Path], provided: Sequence[str]) -> tuple[Import, ...]:
    texts: dict[str, str] = {}

    def add(text: str, chain: tuple[str, ...]) -> None:
        for name in imported_names(text):
            if name in chain:
                raise InvalidSchemaError(f"the imports form a cycle: {' -> '.join((*chain, name))}")
            if name not in texts and name not in provided:
                imported = read_text(_find(name, folders), KafkaConfigurationError)
                add(imported, (*chain, name))
                texts[name] = imported

    add(text, ())
    return tuple(Import(*pair) for pair in texts.items())


def _find(name: str, folders: Sequence[Path]) -> Path:
    if Path(name).is_absolute() or ".." in PurePosixPath(name).parts or "\\" in name:
        raise InvalidSchemaError(f"the import {name!r} must be a relative path without '..'")
    for folder in folders:
        if (folder / name).is_file():
            return folder / name
    searched = " or ".join(dict.fromkeys(map(str, folders)))
    raise InvalidSchemaError(f"the import {name!r} is not in {searched}; name its folder with --proto-path")


def _model_schema(source: str, *, is_open: bool) -> Schema:
    from ..client.serialization.models import model_of

    module, _, name = source.partition(":")
    folder = str(Path.cwd())
    sys.path.insert(0, folder)  # as uvicorn and gunicorn do
    try:
        model = model_of(getattr(importlib.import_module(module), name))
        return schema_of_model(model, is_open=is_open)
    except Exception as error:  # the user's module can raise anything
        raise InvalidSchemaError(
            Lines(f"{printable(source)} cannot be loaded: {type(error).__name__}: {error}")
        ) from error
    finally:
        sys.path.remove(folder)


def schema_of(source: object, schema_type: str | None = None) -> Schema:
    """Reads a schema that a program gives as a dict, a text or the Path of a file, or a union of Avro as a list.

    :raises TypeError: it is none of these
    :raises ValueError: there is no such `schema_type`, or the source is JSON but no schema
    """
    if isinstance(source, os.PathLike):
        source = read_text(source, KafkaConfigurationError)
    if not isinstance(source, str | Mapping | list):
        raise TypeError(f'a schema is a dict, a list, a text, the Path of a file, or "{LATEST}", not {source!r}')
    if isinstance(source, Mapping):
        source = dict(source)
    text = source if isinstance(source, str) else json.dumps(source)
    if schema_type is not None and schema_type.upper() not in SchemaType.__members__:
        raise ValueError(f"schema_type must be one of {', '.join(SchemaType)}, not {schema_type!r}")
    schema = Schema(_type_of(text) if schema_type is None else SchemaType(schema_type.upper()), text)
    refuse_mistaken_json(schema.type, text)
    return schema


def _type_of(text: str) -> SchemaType:
    """Guesses the type of a schema. One that could be Avro or JSON Schema, such as {"type": "string"}, is Avro, as in a
    registry.
    """
    try:
        document = json.loads(text)
    except ValueError:
        return SchemaType.AVRO if text.lstrip().startswith(("{", "[")) else SchemaType.PROTOBUF
    if not isinstance(document, dict) or "fields" in document:
        return SchemaType.AVRO
    is_json = document.keys() & _OF_JSON_SCHEMA or document.get("type") in _TYPES_OF_JSON_SCHEMA
    return SchemaType.JSON if is_json else SchemaType.AVRO
