"""Protobuf schemas, as source text or as descriptors. `formats.Format` describes these functions.

Only source text needs grpcio-tools. A codec for descriptors works without it.
"""

import base64
import re
from dataclasses import replace
from typing import Final

from google.protobuf.descriptor_pb2 import FileDescriptorProto

from ..formats import Codec
from ..schema import WELL_FORMED, Difference, Direction, Forms, InvalidSchemaError, Schema
from . import maps, source
from .comparison import compare_files
from .files import LoadedFile, load
from .printer import print_file
from .records import IndexedCodec

_SYNTAX_ERROR: Final = re.compile(r"\d: (Expected|Missing|Reached end)|^the (schema is|descriptor)")


def check(schema: Schema) -> Forms:
    """Checks a schema, and returns its forms.

    A descriptor is stored as source text too, and that text must compile: the compiler checks more than a pool.
    """
    loaded = load(schema)
    forms = _forms(schema, loaded)
    renumbered = ""
    if any(maps.messages_after_maps(loaded.file)):
        with_maps_last = replace(schema, text=source.with_entries_last(forms.stored))
        renumbered = _forms(with_maps_last, load(with_maps_last)).normalized
    after_groups = list(maps.messages_after_groups(loaded.file))
    hazards = [forms.hazard, maps.hazard_of(loaded.after_maps, "map"), maps.hazard_of(after_groups, "group")]
    return replace(forms, hazard=" ".join(filter(None, hazards)), renumbered=renumbered)


def _forms(schema: Schema, loaded: LoadedFile) -> Forms:
    if loaded.is_repaired:  # printing would change its options, imports or names
        return Forms(schema.text, schema.text, loaded.hazard)
    try:
        stored = print_file(loaded)
    except InvalidSchemaError:
        raise
    except (ValueError, TypeError, AttributeError) as error:  # a descriptor can have any bytes where text belongs
        raise InvalidSchemaError("the descriptor has a name or a default that is not valid") from error
    try:
        compiled = load(replace(schema, text=stored))
    except InvalidSchemaError as error:
        raise InvalidSchemaError(f"printed as source text, the schema is not valid: {error}") from None
    if compiled.hazard:
        return Forms(stored, stored, compiled.hazard)
    return Forms(stored, print_file(compiled, normalize=True))


def render(schema: Schema, form: str) -> str:
    """Returns the text of a schema. The form "serialized" is the `FileDescriptorProto` in Base64."""
    if form == "ignore_extensions":
        raise InvalidSchemaError("the format ignore_extensions is not supported; leave it out")
    if form == WELL_FORMED:
        try:
            load(schema)
        except InvalidSchemaError as error:
            if _SYNTAX_ERROR.search(str(error)):
                raise
    if form != "serialized":
        return schema.text
    file = FileDescriptorProto.FromString(load(schema).file.SerializeToString())
    file.name = "default"  # as in other registries; clients rename it
    file.ClearField("source_code_info")
    return base64.b64encode(file.SerializeToString()).decode()


def compare(new: Schema, old: Schema, direction: Direction, *, lenient: bool = False) -> list[Difference]:
    """Returns the differences between two versions. `lenient` makes no difference for Protobuf."""
    return compare_files(load(new), load(old), direction)


def codec(schema: Schema, message: str = "") -> Codec:
    """Returns a codec that decodes whichever message a record's indexes name. `message` may leave out the package."""
    return IndexedCodec(load(schema, for_records=True), message)
