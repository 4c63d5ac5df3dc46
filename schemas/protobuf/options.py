"""Prints standard and custom options as source text."""

import re
from collections.abc import Iterator, Sequence
from typing import Any, Final

from google.protobuf import message_factory, text_encoding
from google.protobuf.descriptor_pb2 import FieldOptions
from google.protobuf.message import DecodeError

from ..schema import InvalidSchemaError
from .descriptors import Field, fields_of, is_map, messages_of, unknown_numbers
from .files import LoadedFile

_FEATURES: Final = "google.protobuf.FeatureSet"
_ESCAPED: Final = re.compile(r'["\\\x00-\x1f\x7f]')


def quoted(value: str | bytes) -> str:
    """Returns a value as a string literal of Protobuf's language."""
    if isinstance(value, bytes):
        return f'"{text_encoding.CEscape(value, False)}"'
    return '"' + _ESCAPED.sub(lambda match: text_encoding.CEscape(match[0].encode(), False), value) + '"'


def indented(text: str) -> str:
    return "\n".join(f"  {line}" if line else "" for line in text.split("\n"))


def listed(opening: str, items: Sequence[str], closing: str) -> str:
    """Puts one item on each line, with commas."""
    return "\n".join([opening, indented(",\n".join(items)), closing]) if items else opening + closing


class OptionPrinter:
    """Prints the options of one file."""

    def __init__(self, loaded: LoadedFile, normalize: bool) -> None:
        self._pool = loaded.pool
        self._normalize = normalize
        self._inner_names = set(_inner_names(loaded))

    def assignments(self, owner: Any, order: Sequence[int] = ()) -> list[str]:
        """Returns `name = value` for each option of a descriptor. `order` has the numbers of those that come first."""
        if not owner.HasField("options"):
            return []
        fields = self._set_fields(self._with_extensions(owner.options))
        if self._normalize:
            fields.sort(key=lambda pair: self._name(pair[0]))
        else:
            fields.sort(key=lambda pair: order.index(pair[0].number) if pair[0].number in order else len(order))
        return [line for field, value in fields for line in self._assign(self._name(field), field, value)]

    def _with_extensions(self, options: Any) -> Any:
        """Parses options again with the schema's extensions.

        Custom options are unknown fields until the schema's own pool reads them.
        """
        if options.uninterpreted_option:
            raise InvalidSchemaError("the descriptor has options that were not compiled; send the source text")
        try:
            descriptor = self._pool.FindMessageTypeByName(options.DESCRIPTOR.full_name)
        except KeyError:
            return options
        try:
            return message_factory.GetMessageClass(descriptor).FromString(options.SerializeToString())
        except DecodeError:
            raise InvalidSchemaError("the value of an option does not fit its type") from None

    def _set_fields(self, message: Any) -> list[tuple[Any, Any]]:
        if unknown := unknown_numbers(message):
            raise InvalidSchemaError(
                f"the option {unknown[0]} of {message.DESCRIPTOR.name} is unknown; import the file that defines it"
            )
        fields = sorted(message.ListFields(), key=lambda pair: pair[0].number)
        if not self._normalize or message.DESCRIPTOR.full_name == _FEATURES:
            return fields
        # Generated code lacks these options, and its descriptor must have the same normalized text as the source.
        return [pair for pair in fields if pair[0].GetOptions().retention != FieldOptions.RETENTION_SOURCE]

    def _name(self, field: Any) -> str:
        if not field.is_extension:
            return str(field.name)
        is_hidden = field.full_name.partition(".")[0] in self._inner_names
        return f"(.{field.full_name})" if is_hidden else f"({field.full_name})"

    def _assign(self, name: str, field: Any, value: Any) -> Iterator[str]:
        if field.is_repeated:
            yield from (f"{name} = {self._value(field, item)}" for item in value)
        elif field.message_type and field.message_type.full_name == _FEATURES:
            for feature, setting in self._set_fields(value):
                yield from self._assign(f"{name}.{self._name(feature)}", feature, setting)
        else:
            yield f"{name} = {self._value(field, value)}"

    def _value(self, field: Any, value: Any) -> str:
        if field.message_type:
            return listed("{", [self._member(*pair) for pair in self._set_fields(value)], "}")
        if field.enum_type and value in field.enum_type.values_by_number:
            return str(field.enum_type.values_by_number[value].name)
        return quoted(value) if isinstance(value, str | bytes) else repr(value).lower()

    def _member(self, field: Any, value: Any) -> str:
        """Prints a field inside an option's value, in Protobuf's text format."""
        name = field.name
        if field.is_extension:
            name = f"[{field.full_name}]"
        elif field.type == Field.TYPE_GROUP and field.message_type.name.lower() == name:
            name = field.message_type.name
        if is_map(field):
            keys, values = field.message_type.fields
            pairs = (
                [f"key: {self._value(keys, key)}", f"value: {self._value(values, value[key])}"] for key in sorted(value)
            )
            return f"{name}: " + listed("[", [listed("{", pair, "}") for pair in pairs], "]")
        if field.is_repeated:
            return f"{name}: " + listed("[", [self._value(field, item) for item in value], "]")
        return f"{name}: {self._value(field, value)}"


def _inner_names(loaded: LoadedFile) -> Iterator[str]:
    """Names that may hide an outer one: in the package `io.confluent`, `confluent.field_meta` needs a leading dot."""
    for file in (loaded.file, *loaded.imports.values()):
        yield from file.package.split(".")[1:]
        yield from (message.name for name, _, message in messages_of(file) if "." in name)
        yield from (field.name for scope, field in fields_of(file) if scope)
