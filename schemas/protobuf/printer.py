"""Prints a descriptor as source text without comments, in the layout that Confluent's registry serves.

Fields come before oneofs, and messages before enums. Every message keeps its index, by which records name it.
Unlike in that layout, nested messages come before maps, so that code generated from the text has the same indexes.
"""

import itertools
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from google.protobuf import descriptor_pb2, text_encoding
from google.protobuf.descriptor_pb2 import DescriptorProto, EnumDescriptorProto, FieldDescriptorProto

from ..schema import InvalidSchemaError
from . import maps, source
from .descriptors import Field, qualified, scalar_name
from .files import LoadedFile
from .options import OptionPrinter, indented, listed, quoted

_FIELD_NUMBER_MAX: Final = 2**29 - 1
_ENUM_NUMBER_MAX: Final = 2**31 - 1
_VISIBILITY: Final = {1: "local ", 2: "export "}


class _Statement(NamedTuple):
    section: str
    """A blank line separates sections."""
    text: str
    groups: int = 0
    """Each group declares a message, which takes up an index."""
    is_map: bool = False


class _Scope:
    """The messages directly inside a file or a message. `implied` are those that `map<...>` or a group declares."""

    def __init__(self, name: str, messages: Sequence[DescriptorProto], fields: Iterable[FieldDescriptorProto]) -> None:
        self.name = name
        self.messages = {f".{qualified(name, message.name)}": message for message in messages}
        self._last_entries = maps.last_entries(messages)
        self.implied = {field.type_name for field in fields if self._declares_its_type(field)}

    def _declares_its_type(self, field: FieldDescriptorProto) -> bool:
        message = self.messages.get(field.type_name)
        if message is None or not message.options.map_entry:
            return message is not None and field.type == Field.TYPE_GROUP
        if field.label != Field.LABEL_REPEATED or [member.number for member in message.field] != [1, 2]:
            raise InvalidSchemaError(f"the map {field.name} must be repeated, and have the fields key = 1, value = 2")
        return message.name in self._last_entries


def print_file(loaded: LoadedFile, *, normalize: bool = False) -> str:
    """Returns the source text of a file.

    `normalize` gives types their full names, and sorts imports, options, fields, enum values and reservations.
    """
    return _Printer(loaded, normalize).file()


class _Printer:
    def __init__(self, loaded: LoadedFile, normalize: bool) -> None:
        keeps_spelling = loaded.source is not None and not normalize
        self._file = source.as_written(loaded.file, loaded.source or "") if keeps_spelling else loaded.file
        self._normalize = normalize
        self._options = OptionPrinter(loaded, normalize)
        self._syntax = self._file.syntax or "proto2"

    def file(self) -> str:
        file = self._file
        head = f"syntax = {quoted(self._syntax)};"
        if self._syntax == "editions":
            head = f'edition = "{descriptor_pb2.Edition.Name(file.edition).removeprefix("EDITION_")}";'
        scope = _Scope(file.package, file.message_type, file.extension)
        statements = [
            _Statement("head", head + (f"\npackage {file.package};" if file.package else "")),
            *(_Statement("imports", text) for text in self._imports()),
            *self._option_statements(file, source.file_option_order(file)),
            *self._with_types(scope, [], file),
            *(_Statement("services", self._service(service)) for service in file.service),
        ]
        return _joined(statements) + "\n"

    def _imports(self) -> list[str]:
        file = self._file
        kinds = dict.fromkeys(file.public_dependency, "public ") | dict.fromkeys(file.weak_dependency, "weak ")
        imports = [f"import {kinds.get(index, '')}{quoted(name)};" for index, name in enumerate(file.dependency)]
        imports += [f"import option {quoted(name)};" for name in getattr(file, "option_dependency", ())]
        if self._normalize:
            imports.sort(key=lambda text: (text.startswith("import option"), text))
        return imports

    def _with_types(self, scope: _Scope, members: list[_Statement], owner: Any) -> Iterator[_Statement]:
        """Yields the members, types and extensions.

        A message comes earlier if it would otherwise lose its index to a group, or follow a map.
        """
        waiting = {
            index: _Statement("types", self._message(message, scope))
            for index, (name, message) in enumerate(scope.messages.items())
            if name not in scope.implied
        }
        enums = [_Statement("types", self._enum(enum)) for enum in owner.enum_type]
        extends = list(self._extends(owner.extension, scope))
        index = 0
        for position, statement in enumerate([*members, *enums, *extends]):
            while index in waiting and (statement.groups or statement.is_map or position >= len(members)):
                yield waiting.pop(index)
                index += 1
            if not waiting.keys().isdisjoint(range(index, index + statement.groups)):
                raise InvalidSchemaError(f"declare the messages in {scope.name or 'the file'} before its groups")
            yield statement
            index += statement.groups
        yield from waiting.values()

    def _message(self, message: DescriptorProto, outer: _Scope) -> str:
        return _block(f"{_visibility(message)}message {message.name}", self._body(message, outer))

    def _body(self, message: DescriptorProto, outer: _Scope) -> Iterator[_Statement]:
        nested = maps.with_sorted_entries(message.nested_type) if self._normalize else message.nested_type
        scope = _Scope(qualified(outer.name, message.name), nested, [*message.field, *message.extension])
        members = []
        oneofs = dict[int, list[_Statement]]()
        for field in self._sorted(message.field, "number"):
            if field.HasField("oneof_index") and not field.proto3_optional:
                oneofs.setdefault(field.oneof_index, []).append(self._field(field, scope))
            else:
                members.append(self._field(field, scope))
        for index, fields in oneofs.items():
            oneof = message.oneof_decl[index]
            members.append(_group("oneofs", f"oneof {oneof.name}", [*self._option_statements(oneof), *fields]))
        last = _ENUM_NUMBER_MAX - 1 if message.options.message_set_wire_format else _FIELD_NUMBER_MAX
        for span in self._sorted(message.extension_range, "start"):
            text = f"extensions {_range(span.start, span.end - 1, last)}{_brackets(self._options.assignments(span))};"
            members.append(_Statement("ranges", text))
        yield from self._reserved(message, 1, last)
        yield from self._option_statements(message)
        yield from self._with_types(scope, members, message)

    def _field(self, field: FieldDescriptorProto, scope: _Scope) -> _Statement:
        options = self._options.assignments(field)
        if field.HasField("json_name"):
            options.insert(0, f"json_name = {quoted(field.json_name)}")
        if field.HasField("default_value"):
            options.insert(0, f"default = {_default(field)}")
        is_implied = field.type_name in scope.implied
        if field.type != Field.TYPE_STRING and not is_implied:
            # protoc copies this from a map to its key and value, but refuses it once the entry is written out.
            options = [option for option in options if not option.startswith("features.utf8_validation ")]
        rest = f"= {field.number}{_brackets(options)}"
        if not is_implied:
            return _Statement("fields", f"{self._label(field)}{_type(field)} {field.name} {rest};")
        message = scope.messages[field.type_name]
        if message.options.map_entry:
            key, value = message.field
            return _Statement("fields", f"map<{_type(key)}, {_type(value)}> {field.name} {rest};", is_map=True)
        head = f"{self._label(field)}group {message.name} {rest}"
        return _Statement("fields", _block(head, self._body(message, scope)), groups=1)

    def _label(self, field: FieldDescriptorProto) -> str:
        if field.label != Field.LABEL_OPTIONAL:
            return "repeated " if field.label == Field.LABEL_REPEATED else "required "
        is_written = field.proto3_optional or (self._syntax == "proto2" and not field.HasField("oneof_index"))
        return "optional " if is_written else ""

    def _extends(self, fields: Iterable[FieldDescriptorProto], scope: _Scope) -> Iterator[_Statement]:
        for extendee, some in itertools.groupby(
            self._sorted(fields, "extendee", "number"), lambda field: field.extendee
        ):
            yield _group("extends", f"extend {extendee}", [self._field(field, scope) for field in some])

    def _enum(self, enum: EnumDescriptorProto) -> str:
        statements = [*self._reserved(enum, 0, _ENUM_NUMBER_MAX), *self._option_statements(enum)]
        for value in [*enum.value[:1], *self._sorted(enum.value[1:], "number")]:  # the first one is the default
            text = f"{value.name} = {value.number}{_brackets(self._options.assignments(value))};"
            statements.append(_Statement("values", text))
        return _block(f"{_visibility(enum)}enum {enum.name}", statements)

    def _reserved(self, owner: Any, past_end: int, last: int) -> Iterator[_Statement]:
        """Yields the `reserved` statements of a message or an enum.

        `past_end` is 1 for messages, whose ranges exclude their end, and 0 for enums.
        """
        ranges = [_range(span.start, span.end - past_end, last) for span in self._sorted(owner.reserved_range, "start")]
        names = sorted(owner.reserved_name) if self._normalize else owner.reserved_name
        names = [name if self._syntax == "editions" and name.isidentifier() else quoted(name) for name in names]
        yield from (_Statement("reserved", f"reserved {', '.join(items)};") for items in (ranges, names) if items)

    def _service(self, service: descriptor_pb2.ServiceDescriptorProto) -> str:
        statements = self._option_statements(service)
        for method in service.method:
            request = f"stream {method.input_type}" if method.client_streaming else method.input_type
            response = f"stream {method.output_type}" if method.server_streaming else method.output_type
            head = f"rpc {method.name} ({request}) returns ({response})"
            options = self._option_statements(method)
            statements.append(_Statement("methods", _block(head, options) if options else f"{head};"))
        return _block(f"service {service.name}", statements)

    def _option_statements(self, owner: Any, order: Sequence[int] = ()) -> list[_Statement]:
        return [_Statement("options", f"option {text};") for text in self._options.assignments(owner, order)]

    def _sorted(self, items: Iterable[Any], *keys: str) -> list[Any]:
        return sorted(items, key=lambda item: [getattr(item, key) for key in keys if self._normalize])


def _joined(statements: Iterable[_Statement]) -> str:
    sections = itertools.groupby(statements, lambda statement: statement.section)
    return "\n\n".join("\n".join(statement.text for statement in section) for _, section in sections)


def _block(head: str, statements: Iterable[_Statement]) -> str:
    body = _joined(statements)
    return f"{head} {{\n{indented(body)}\n}}" if body else f"{head} {{}}"


def _group(section: str, head: str, statements: list[_Statement]) -> _Statement:
    """Returns a block that does not open a scope."""
    return _Statement(section, _block(head, statements), sum(statement.groups for statement in statements))


def _brackets(options: list[str]) -> str:
    if len(options) > 1:
        return listed(" [", options, "]")
    return f" [{options[0]}]" if options else ""


def _range(first: int, last: int, maximum: int) -> str:
    return str(first) if first == last else f"{first} to {'max' if last == maximum else last}"


def _type(field: FieldDescriptorProto) -> str:
    return field.type_name or scalar_name(field.type)


def _default(field: FieldDescriptorProto) -> str:
    if field.type == Field.TYPE_BYTES:
        return quoted(text_encoding.CUnescape(field.default_value))
    return quoted(field.default_value) if field.type == Field.TYPE_STRING else field.default_value


def _visibility(declared: Any) -> str:
    return _VISIBILITY.get(getattr(declared, "visibility", 0), "")
