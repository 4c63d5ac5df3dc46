"""Schemas in files, for topics whose records name none."""

import base64
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto, FileDescriptorSet
from google.protobuf.message import DecodeError

from ...base.text_files import read_text
from ...proto.errors import KafkaConfigurationError
from ...schemas.protobuf.wire import write_indexes
from ...schemas.schema import Import, Schema, SchemaType

_TYPES: Final = {".avsc": SchemaType.AVRO, ".desc": SchemaType.PROTOBUF, ".pb": SchemaType.PROTOBUF}


class FileSchema(NamedTuple):
    """A schema with the name of its file."""

    name: str
    schema: Schema
    message: str = ""
    indexes: bytes = b""
    """The message indexes that Protobuf codecs expect before the data. Records without a schema id lack them."""


def load_schema(path: Path, message: str) -> FileSchema:
    """Loads a schema from a file. `message` is the full name of a Protobuf message.

    :raises ValueError, OSError: the file cannot be used
    """
    schema_type = _TYPES.get(path.suffix)
    if schema_type is None:
        raise ValueError(f"{path.name}: must be an Avro schema (.avsc), or Protobuf descriptors of protoc (.desc)")
    if schema_type is SchemaType.AVRO:
        return FileSchema(path.name, Schema(schema_type, read_text(path, KafkaConfigurationError)))
    if not message:
        raise ValueError(f'{path.name}: name the message as well, such as value_message = "shop.Order"')
    try:
        files = list(FileDescriptorSet.FromString(path.read_bytes()).file)
    except DecodeError:
        raise ValueError(f"{path.name}: write it with protoc --include_imports --descriptor_set_out") from None
    for place, file in enumerate(files):  # protoc puts each file after those that it imports
        prefix = f"{file.package}." if file.package else ""
        if message.startswith(prefix) and (indexes := _find(file.message_type, message.removeprefix(prefix))):
            imports = tuple(Import(imported.name, _text(imported)) for imported in files[:place])
            return FileSchema(
                path.name, Schema(schema_type, _text(file), imports), message, write_indexes(tuple(indexes))
            )
    raise ValueError(f"{path.name} has no message {message}")


def _find(messages: Sequence[DescriptorProto], name: str) -> list[int]:
    """Returns the indexes of a message, which may be nested; none if it is missing."""
    indexes = []
    for part in name.split("."):
        names = [message.name for message in messages]
        if part not in names:
            return []
        indexes.append(names.index(part))
        messages = messages[indexes[-1]].nested_type
    return indexes


def _text(file: FileDescriptorProto) -> str:
    return base64.b64encode(file.SerializeToString()).decode()
