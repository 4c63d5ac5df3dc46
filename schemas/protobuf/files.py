"""Loads a schema and its imports, from source text or descriptors, into a pool of their own."""

import base64
import copy
import functools
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from itertools import takewhile
from typing import Any, Final

from google.protobuf import descriptor_pool
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import DecodeError

from ...base.install_advice import install_advice
from ..schema import InvalidSchemaError, Schema
from . import built_in, maps, repairs, source
from .compiler import Compiled, compile_source
from .descriptors import Field, default_json_name, fields_of, import_lists, messages_of, qualified

_BASE64: Final = re.compile(r"[A-Za-z0-9+/\r\n]*={0,2}")
_OWN_NAME: Final = "(the schema)"
_NAMES_SHOWN_MAX: Final = 5


@dataclass(frozen=True)
class LoadedFile:
    """A valid file. It is shared through a cache, so nobody may change it."""

    file: FileDescriptorProto
    """All types in it have full names, and the position of each message is its index in records."""
    pool: Any
    imports: Mapping[str, FileDescriptorProto]
    source: str | None
    """The text that the file's source information refers to. None if it came as a descriptor."""
    is_repaired: bool
    """`file` differs from the given text: it lacks options that nothing defines, has other imports, or other names."""
    hazard: str
    """Why protoc refuses the given text."""
    after_maps: tuple[str, ...]
    """The messages that the given text or descriptor declares after a map."""


@functools.lru_cache(maxsize=16)
def load(schema: Schema, *, for_records: bool = False) -> LoadedFile:
    """Loads a schema and its imports into a pool.

    `for_records` lets a descriptor do without imports that it takes no types from, such as those with options.

    :raises InvalidSchemaError: the schema or an import is invalid or missing
    """
    loader = _Loader(dict(schema.imports), for_records)
    try:
        file, text, is_repaired, hazard, after_maps = loader.add(_OWN_NAME, schema.text)
    except RecursionError:
        raise InvalidSchemaError("the imports are nested too deeply") from None
    except UnicodeError:
        raise InvalidSchemaError("the schema is not valid UTF-8") from None
    return LoadedFile(file, loader.pool, loader.files, text, is_repaired, hazard, after_maps)


class _Loader:
    def __init__(self, given: Mapping[str, str], for_records: bool) -> None:
        self.pool: Any = descriptor_pool.DescriptorPool()
        self.files: dict[str, FileDescriptorProto] = {}
        self._unrestored: dict[str, FileDescriptorProto] = {}  # protoc checks the names in imports, too
        self._given = given
        self._for_records = for_records
        self._started = {_OWN_NAME}

    def require(self, name: str) -> bool:
        """Loads an import, once. False if there is none with this name."""
        if name in self.files:
            return True
        content = self._given[name] if name in self._given else built_in.built_in_file(name)
        if content is None:
            return False
        if name in self._started:
            raise InvalidSchemaError(f"{name} imports itself")
        self._started.add(name)
        try:
            self.files[name] = self.add(name, content).file
        except InvalidSchemaError as error:
            raise InvalidSchemaError(f"in {name}: {error}") from None
        self.files[name].ClearField("source_code_info")
        return True

    def add(self, name: str, content: str | FileDescriptorProto) -> Compiled:
        if isinstance(content, str) and not _BASE64.fullmatch(content.strip()):
            compiled = self._compile(name, content)
        else:
            descriptor = _parse_descriptor(content) if isinstance(content, str) else content
            compiled = Compiled(descriptor, after_maps=tuple(maps.messages_after_maps(descriptor)))
        file = compiled.file
        file.name = name  # by which others import it; registries give all files the same name
        missing = [imported for names in import_lists(file) for imported in names if not self.require(imported)]
        if missing and not self._for_records:
            raise InvalidSchemaError(self._missing(missing[0]))
        if missing:
            _forget_imports(file, missing)
        if compiled.hazard and name != _OWN_NAME:
            self._unrestored[name] = copy.deepcopy(file)
        if compiled.hazard:
            repairs.restore_names(file)
        try:
            self.pool.AddSerializedFile(file.SerializeToString())
        except TypeError as error:
            reason = str(error).removeprefix("Couldn't build proto file into descriptor pool: ")
            raise InvalidSchemaError(self._missing(missing[0]) if missing else reason) from None
        _complete(file, self.pool)
        return compiled

    def _compile(self, name: str, text: str) -> Compiled:
        """Compiles the text of one file.

        Like Confluent's registry, it ignores imports that nothing provides, and finds types in any reference.
        """
        named = {statement.name: statement.strings[0][0] for statement in source.import_statements(text)}
        missing = [imported for imported in named if not self.require(imported)]
        if not_installed := built_in.NAMES.intersection(missing):
            raise InvalidSchemaError(self._missing(min(not_installed)))
        faults = [
            f"{source.position(text, named[imported])}: {self._missing(imported)}."
            for imported in missing[:_NAMES_SHOWN_MAX]
        ]
        try:
            compiled, added = self._compile_with_references(name, text, named, missing)
        except InvalidSchemaError as error:
            raise InvalidSchemaError(" ".join([*faults, str(error)])) from None
        if added:
            shown = ", ".join(reference[:200] for reference in added[:_NAMES_SHOWN_MAX])
            faults.append(f"it uses a reference that it does not import; import it by its name ({shown}).")
        faults += filter(None, [compiled.hazard])
        if not faults:
            return compiled
        _forget_imports(compiled.file, missing)
        return compiled._replace(is_repaired=True, hazard=f"protoc refuses this schema: {' Also, '.join(faults)}")

    def _compile_with_references(
        self, name: str, text: str, named: Collection[str], missing: list[str]
    ) -> tuple[Compiled, list[str]]:
        """Compiles a text, and also returns the references that it does not import, if it needs any of them."""
        empty = {imported: FileDescriptorProto() for imported in missing}
        try:
            return compile_source(text, self.files | self._unrestored | empty), []
        except InvalidSchemaError as error:
            # A file comes after those that it needs, so its references are among the earlier ones.
            added = [reference for reference in takewhile(name.__ne__, self._given) if reference not in named]
            if not added:
                raise
            try:
                for reference in added:
                    self.require(reference)
            except InvalidSchemaError:
                raise error from None
        return compile_source(text, self.files | self._unrestored | empty, added), added

    def _missing(self, name: str) -> str:
        advice = install_advice("klamm[registry]") if name in built_in.NAMES else "add a reference to it"
        return f"the import {name[:200]} is missing; {advice}"


def _parse_descriptor(text: str) -> FileDescriptorProto:
    if not text.strip():
        raise InvalidSchemaError("the schema is empty")
    try:
        file = FileDescriptorProto.FromString(base64.b64decode(text))
    except ValueError, DecodeError:
        raise InvalidSchemaError("the schema is neither Protobuf source text nor a descriptor in Base64") from None
    if not all(0 <= index < len(file.dependency) for index in (*file.public_dependency, *file.weak_dependency)):
        raise InvalidSchemaError("the descriptor marks an import as public or weak that it does not have")
    if any(field.HasField("extendee") for _, _, message in messages_of(file) for field in message.field):
        raise InvalidSchemaError("the descriptor has an extension among a message's fields")
    file.ClearField("source_code_info")
    return file


def _forget_imports(file: FileDescriptorProto, missing: list[str]) -> None:
    public = [file.dependency[index] for index in file.public_dependency if file.dependency[index] not in missing]
    for names in import_lists(file):
        names[:] = [name for name in names if name not in missing]
    del file.public_dependency[:], file.weak_dependency[:]
    file.public_dependency.extend(list(file.dependency).index(name) for name in public)


def _complete(file: FileDescriptorProto, pool: Any) -> None:
    """Evens out what tools do differently: some leave out labels and types, some add every JSON name."""
    for method in (method for service in file.service for method in service.method):
        if not method.options.ByteSize():  # from `{}` instead of `;`
            method.ClearField("options")
    for scope, field in fields_of(file):
        field.label = field.label  # sets it, if it was left out
        if field.json_name == default_json_name(field.name):
            field.ClearField("json_name")
        if field.extendee:
            resolved = pool.FindExtensionByName(qualified(scope, field.name))
            field.extendee = f".{resolved.containing_type.full_name}"
        else:
            resolved = pool.FindMessageTypeByName(scope).fields_by_number[field.number]
        if named := resolved.message_type or resolved.enum_type:
            field.type_name = f".{named.full_name}"
            if not field.HasField("type"):
                field.type = Field.TYPE_MESSAGE if resolved.message_type else Field.TYPE_ENUM
