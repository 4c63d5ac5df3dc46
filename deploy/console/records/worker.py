"""`python -m klamm.deploy.console.records.worker`: decodes records with their schemas, in a process of its own.

Anybody who may write to a topic decides what is in its records. Some bytes make a decoder build billions of items, or
nest them until the process fails. So this process has little memory, and `decoder.py` ends it if it takes too long.

    request     kind (B), number of the schema (I), length (I), content
                kind 0 defines a schema: {"type": ..., "schema": ..., "references": [...], "message": ...}
                kind 1 decodes
    response    whether it worked (B), length (I), JSON or the reason; also one when it is ready
"""

from __future__ import annotations

import base64
import importlib
import io
import json
import os
import struct
import sys
import threading
import time
from collections.abc import Callable
from typing import Any, Final

REQUEST: Final = struct.Struct(">BII")
RESPONSE: Final = struct.Struct(">BI")
DEFINE, DECODE = 0, 1
MEMORY_BYTES_MAX: Final = 1 << 30
_LOOK_SECONDS: Final = 0.1
TEXT_BYTES_MAX: Final = 4 << 20
"""Of a record's JSON. More helps nobody who reads it."""

Decode = Callable[[bytes], Any]


class SchemaError(ValueError):
    """The schema cannot be used. The message says why, and has nothing of the record."""


def decoder_of(schema: dict[str, Any]) -> Decode:
    """:raises SchemaError: the schema cannot be used"""
    makers = {"AVRO": _avro, "PROTOBUF": _protobuf, "JSON": _json}
    try:
        make = makers[schema["type"]]
    except KeyError:
        raise SchemaError(f"schemas of the type {schema['type']} are not supported") from None
    try:
        return make(schema)
    except SchemaError:
        raise
    except ModuleNotFoundError as error:
        raise SchemaError(f"this needs the package {error.name}: pip install 'klamm[console]'") from error
    except Exception as error:
        raise SchemaError(f"the schema is not valid ({type(error).__name__})") from error


def _json(_: dict[str, Any]) -> Decode:
    return json.loads


def _avro(schema: dict[str, Any]) -> Decode:
    fastavro = importlib.import_module("fastavro")
    named: dict[str, Any] = {}
    for reference in schema["references"]:
        fastavro.parse_schema(json.loads(reference["schema"]), named_schemas=named)
    # Only the schema of a record keeps the types that it refers to, and this one has no bytes of its own.
    field = {"name": "content", "type": json.loads(schema["schema"])}
    parsed = fastavro.parse_schema({"type": "record", "name": "KlammRecord", "fields": [field]}, named_schemas=named)

    def decode(data: bytes) -> Any:
        stream = io.BytesIO(data)
        found = fastavro.schemaless_reader(stream, parsed, None)["content"]
        if stream.tell() != len(data):
            raise ValueError("there is more than the schema says")
        return found

    return decode


def _protobuf(schema: dict[str, Any]) -> Decode:
    """The schema is a FileDescriptorProto, or a FileDescriptorSet if it has a `message`, in Base64.

    Without a `message`, the record says which one it is.
    """
    from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

    pool = descriptor_pool.DescriptorPool()
    if schema["message"]:
        files = list(descriptor_pb2.FileDescriptorSet.FromString(base64.b64decode(schema["schema"])).file)
    else:
        texts = [*schema["references"], schema]
        files = [descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(each["schema"])) for each in texts]
        for file, reference in zip(files, schema["references"], strict=False):
            file.name = reference["name"]  # by which others import it
        files[-1].name = "record.proto"  # registries give many schemas the same name
    known = {file.name for file in files}
    missing = {name for file in files for name in file.dependency if name not in known}
    missing -= {name for name in missing if _add_standard_file(pool, name)}
    last = files[-1]
    for file in files:
        _forget_imports(file, missing)
        try:
            pool.AddSerializedFile(file.SerializeToString())
        except TypeError as error:
            if missing:
                raise SchemaError(f"{min(missing)} is missing; with protoc, use --include_imports") from error
            raise

    def type_of(indexes: list[int]) -> Any:
        place: Any = last.message_type[indexes[0]]
        names = [last.package] * bool(last.package) + [place.name]
        for index in indexes[1:]:
            place = place.nested_type[index]
            names.append(place.name)
        return message_factory.GetMessageClass(pool.FindMessageTypeByName(".".join(names)))

    if schema["message"]:
        only = message_factory.GetMessageClass(pool.FindMessageTypeByName(schema["message"]))

    def decode(data: bytes) -> Any:
        if schema["message"]:
            message = only.FromString(data)
        else:
            indexes, start = message_indexes(data)
            message = type_of(indexes).FromString(data[start:])
        return json_format.MessageToDict(message, preserving_proto_field_name=True, descriptor_pool=pool)

    return decode


def _add_standard_file(pool: Any, name: str) -> bool:
    """Google's own files, such as google/protobuf/timestamp.proto, are part of the package. False for all others."""
    if not name.startswith("google/protobuf/"):
        return False
    module = importlib.import_module(name.removesuffix(".proto").replace("/", ".") + "_pb2")
    for imported in module.DESCRIPTOR.dependencies:
        _add_standard_file(pool, imported.name)
    pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
    return True


def _forget_imports(file: Any, missing: set[str]) -> None:
    """Registries do not give away files that define only options, such as confluent/meta.proto. Records do not need
    them.
    """
    if missing.isdisjoint(file.dependency):
        return
    public = [file.dependency[place] for place in file.public_dependency]
    kept = [name for name in file.dependency if name not in missing]
    del file.dependency[:], file.public_dependency[:], file.weak_dependency[:]
    file.dependency.extend(kept)
    file.public_dependency.extend(kept.index(name) for name in public if name in kept)


def message_indexes(data: bytes) -> tuple[list[int], int]:
    """Which message of its schema a Protobuf record is, and where it begins. The first one is a single 0."""
    count, place = _varint(data, 0)
    if not 0 <= count <= 100:
        raise ValueError("no message has that depth")
    indexes = []
    for _ in range(count):
        index, place = _varint(data, place)
        indexes.append(index)
    return indexes or [0], place


def _varint(data: bytes, place: int) -> tuple[int, int]:
    """A number in zigzag encoding, and the place after it."""
    value = shift = 0
    while True:
        byte = data[place]
        place += 1
        value |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            return (value >> 1) ^ -(value & 1), place
        if shift > 63:
            raise ValueError("the number is too long")


def as_json(decoded: Any) -> bytes:
    """:raises ValueError: it would be too long"""
    text = json.dumps(decoded, ensure_ascii=False, default=_plain).encode(errors="replace")
    if len(text) > TEXT_BYTES_MAX:
        raise ValueError("it is too long")
    return text


def _plain(value: Any) -> str:
    """What JSON has no type for: bytes, and Avro's dates, numbers and ids."""
    return value.hex(" ") if isinstance(value, bytes) else str(value)


def response(decode: Decode | SchemaError, data: bytes) -> tuple[bool, bytes]:
    """Whether it worked, and the JSON or the reason. The reason has nothing of the record, which may be masked."""
    if isinstance(decode, SchemaError):
        return False, str(decode).encode()
    try:
        return True, as_json(decode(data))
    except (MemoryError, RecursionError):
        return False, b"it is too large or nested too deeply"
    except Exception as error:  # noqa: BLE001 - whatever a decoder raises, the record does not fit
        return False, f"it does not match its schema ({type(error).__name__})".encode()


def _limit_memory() -> None:
    try:
        import resource

        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    except (ImportError, ValueError, OSError):  # Windows has no such limits, and macOS refuses this one
        threading.Thread(target=_end_when_too_large, daemon=True).start()


def _end_when_too_large() -> None:
    """Weaker than the limit: it cannot look while a decoder written in C is running. The time limit ends that one."""
    import psutil

    process = psutil.Process()
    while process.memory_info().rss < MEMORY_BYTES_MAX:
        time.sleep(_LOOK_SECONDS)
    os._exit(1)


def main() -> None:
    """Answers until stdin ends."""
    schemas: dict[int, Decode | SchemaError] = {}
    _limit_memory()
    source, target = sys.stdin.buffer, sys.stdout.buffer
    worked, text = True, b""
    while True:
        target.write(RESPONSE.pack(worked, len(text)) + text)
        target.flush()
        head = source.read(REQUEST.size)
        if len(head) < REQUEST.size:
            return
        kind, number, length = REQUEST.unpack(head)
        content = source.read(length)
        if kind == DECODE:
            worked, text = response(schemas[number], content)
            continue
        worked, text = True, b""
        try:
            schemas[number] = decoder_of(json.loads(content))
        except SchemaError as error:
            schemas[number] = error


if __name__ == "__main__":
    main()
