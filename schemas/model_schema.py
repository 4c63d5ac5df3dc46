"""Derives a schema from a Python type. Producers, the command and the test kit all use this, so they agree on the id.

The objects of a JSON Schema are closed, because an open one cannot gain a property under the default compatibility
level. An open subject cannot be closed either, so its later versions stay open.
"""

import base64
import json
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final, cast

from .schema import Import, Schema, SchemaType

if TYPE_CHECKING:
    from ..client.serialization.models.model import DataModel, Model

BUILT_IN_FOLDERS: Final = ("google/protobuf/", "google/type/", "confluent/")
"""Every registry has these Protobuf files."""
_NAMED_SUBSCHEMAS: Final = ("properties", "patternProperties", "$defs", "definitions")
_SUBSCHEMAS: Final = ("items", "prefixItems", "additionalProperties", "anyOf", "oneOf", "allOf")
_DECIMAL_PATTERN_START: Final = "^(?!^[-+.]*$)[+-]?0*"


def schema_of_model(model: Model, *, is_open: bool = False) -> Schema:
    """Returns the Protobuf schema of a message class, and the JSON Schema of any other type.

    :param is_open: leave the objects of a JSON Schema as the type's library has them
    :raises TypeError: the type has no schema
    """
    if messages := getattr(model, "messages", None):
        if len({message.DESCRIPTOR.file.name for message in messages}) > 1:
            raise TypeError("a topic has one schema, so its messages must be in one .proto file")
        return schema_of_file(messages[0].DESCRIPTOR.file, BUILT_IN_FOLDERS)
    document = cast("DataModel", model).json_schema()
    for subschema in _subschemas(document):
        if "properties" in subschema and not is_open:
            subschema.setdefault("additionalProperties", False)
        # msgspec ends a tuple in this way, which in the default draft forbids all items. `maxItems` is enough.
        if subschema.get("items") is False and "maxItems" in subschema:
            del subschema["items"]
        # Only pydantic 2.12 and 2.13 give a Decimal this pattern, which would make an unchanged model incompatible.
        if subschema.get("pattern", "").startswith(_DECIMAL_PATTERN_START):
            del subschema["pattern"]
    return Schema(SchemaType.JSON, json.dumps(_with_root_in_place(document)))


def schema_of_file(file: Any, left_out: tuple[str, ...] = ()) -> Schema:
    """Returns the schema of a Protobuf `FileDescriptor`, with its imports except those in the folders `left_out`."""
    texts: dict[str, str] = {}

    def add(descriptor: Any) -> None:
        for imported in descriptor.dependencies:
            if imported.name not in texts and not imported.name.startswith(left_out):
                add(imported)
        texts[descriptor.name] = base64.b64encode(descriptor.serialized_pb).decode()

    add(file)
    own_text = texts.pop(file.name)
    return Schema(SchemaType.PROTOBUF, own_text, tuple(map(Import._make, texts.items())))


def has_open_objects(text: str) -> bool:
    """Returns True for a JSON Schema that is not closed in the way of `schema_of_model`."""
    try:
        document = json.loads(text)
    except ValueError:
        return False
    objects = [subschema for subschema in _subschemas(document) if "properties" in subschema]
    settings = [subschema.get("additionalProperties") for subschema in objects]
    # A model with `extra="allow"` has True here, beside closed ones.
    return None in settings or (True in settings and False not in settings)


def _with_root_in_place(document: dict[str, Any]) -> dict[str, Any]:
    """Replaces msgspec's `$ref` at the root, where other tools look for the title and the properties."""
    definitions = document.get("$defs", {})
    reference = document.get("$ref")
    is_recursive = sum(subschema.get("$ref") == reference for subschema in _subschemas(document)) > 1
    if reference is None or is_recursive:
        return document
    root: dict[str, Any] = definitions.pop(reference.removeprefix("#/$defs/"))
    return root | {"$defs": definitions} if definitions else root


def _subschemas(schema: Any) -> Iterator[dict[str, Any]]:
    """Yields a schema and all those inside it, but no defaults or examples, which can look the same."""
    if isinstance(schema, list):
        for member in schema:
            yield from _subschemas(member)
    elif isinstance(schema, dict):
        yield schema
        yield from _subschemas([schema.get(keyword) for keyword in _SUBSCHEMAS])
        for keyword in _NAMED_SUBSCHEMAS:
            yield from _subschemas(list(schema.get(keyword, {}).values()))
