"""The files that a schema may import without a reference: Google's standard ones, and Confluent's."""

import importlib
from importlib import resources
from typing import Final

from google.protobuf import text_format
from google.protobuf.descriptor_pb2 import FileDescriptorProto

_STANDARD: Final = (
    "any api compiler/plugin descriptor duration empty field_mask source_context struct timestamp type wrappers"
)
_COMMON: Final = (
    "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text money month "
    "phone_number postal_address quaternion timeofday"
)
_MODULES: Final = {
    f"google/{folder}/{name}.proto": f"google.{folder}.{name.replace('/', '.')}_pb2"
    for folder, names in (("protobuf", _STANDARD), ("type", _COMMON))
    for name in names.split()
}
# Python's runtime has no modules for these. The compiler has their source, if it knows editions.
_SOURCES: Final = {
    f"google/protobuf/{language}_features.proto": f"_proto/google/protobuf/{language}_features.proto"
    for language in ("cpp", "go", "java")
}


def _field(name: str, number: int, kind: str, label: str = "OPTIONAL") -> str:
    kind = f"TYPE_MESSAGE type_name: '{kind}'" if kind.startswith(".") else f"TYPE_{kind}"
    return f"name: '{name}' number: {number} label: LABEL_{label} type: {kind}"


def _fields(**kinds: str) -> str:
    """Returns single fields with the numbers 1, 2, 3 and so on."""
    return " ".join(f"field {{ {_field(name, number, kinds[name])} }}" for number, name in enumerate(kinds, 1))


_META_OPTIONS: Final = " ".join(
    f"extension {{ {_field(f'{name}_meta', 1088, '.confluent.Meta')} "
    f"extendee: '.google.protobuf.{name.title().replace('_', '')}Options' }}"
    for name in ("file", "message", "field", "enum", "enum_value")
)
# Descriptors in text format, so that they need no compiler. Names and numbers are those of confluent-kafka's modules.
_CONFLUENT: Final = {
    "confluent/meta.proto": f"""
        package: 'confluent' dependency: 'google/protobuf/descriptor.proto'
        message_type {{
            name: 'Meta' {_fields(doc="STRING")}
            field {{ {_field("params", 2, ".confluent.Meta.ParamsEntry", "REPEATED")} }}
            field {{ {_field("tags", 3, "STRING", "REPEATED")} }}
            field {{ {_field("rules", 4, ".confluent.Rule", "REPEATED")} }}
            nested_type {{ name: 'ParamsEntry' {_fields(key="STRING", value="STRING")} options {{ map_entry: true }} }}
        }}
        message_type {{ name: 'Rule' {_fields(name="STRING", doc="STRING", expr="STRING", sql="STRING")} }}
        {_META_OPTIONS}""",
    "confluent/type/decimal.proto": f"""
        package: 'confluent.type'
        message_type {{ name: 'Decimal' {_fields(value="BYTES", precision="UINT32", scale="INT32")} }}""",
    "confluent/type/variant.proto": f"""
        package: 'confluent.type' message_type {{ name: 'Variant' {_fields(metadata="BYTES", value="BYTES")} }}""",
    # The path that Confluent's Python and Go clients first gave this file.
    "confluent/types/decimal.proto": "dependency: 'confluent/type/decimal.proto' public_dependency: 0",
}
NAMES: Final = frozenset({*_MODULES, *_SOURCES, *_CONFLUENT})


def built_in_file(name: str) -> FileDescriptorProto | str | None:
    """Returns a descriptor or source text; None if the file is not built in, or its package is not installed."""
    if name in _CONFLUENT:
        return text_format.Parse(_CONFLUENT[name], FileDescriptorProto(syntax="proto3"))
    try:
        if name in _MODULES:
            return FileDescriptorProto.FromString(importlib.import_module(_MODULES[name]).DESCRIPTOR.serialized_pb)
        if name in _SOURCES:
            return resources.files("grpc_tools").joinpath(_SOURCES[name]).read_text(encoding="utf-8")
    except ModuleNotFoundError, FileNotFoundError:
        return None
    return None
