"""Reads an Avro schema by the rules of Java's parser.

fastavro's parser cannot stand in for it: that one takes bad names, a field twice and a union of two longs, and refuses
a name that is used before its definition.
"""

from typing import Any, Final, NamedTuple

from ..schema import InvalidSchemaError, Schema
from .json_text import read_json
from .model import INTEGERS, NAMED, NO_DEFAULT, PRIMITIVES, Field, Strictness, Type, is_default_of

_TYPE_KEYS: Final = {"type", "name", "namespace", "doc", "aliases", "fields", "symbols", "items", "values", "size"}
_FIELD_KEYS: Final = {"type", "name", "doc", "aliases", "default", "order"}
_ORDERS: Final = ("ascending", "descending", "ignore")


class Parsed(NamedTuple):
    """`imported` has the full names of the schemas that it refers to."""

    root: Type
    imported: frozenset[str]
    wrong_defaults: list[tuple[str, Field]]  # with their paths, also in references; only `validate` looks for them
    odd_names: list[tuple[str, str]]  # with their paths: those that only older registries accept


def parse(schema: Schema, *, validate: bool = False) -> Parsed:
    """Parses a schema and its imports.

    Only `validate` checks names and defaults, so that what an older registry has accepted stays readable.

    :raises InvalidSchemaError: the schema cannot be used
    """
    parser = _Parser()
    try:
        imported = frozenset(parser.read(reference.text, reference.name).full_name for reference in schema.imports)
        parser.validate = validate
        root = parser.read(schema.text, "")
        return Parsed(root, imported, parser.wrong_defaults() if validate else [], parser.odd_names)
    except RecursionError:
        raise InvalidSchemaError("the schema is nested too deeply, or a default contains itself") from None


class _Parser:
    def __init__(self) -> None:
        self.validate = False
        self.odd_names: list[tuple[str, str]] = []
        self._named: dict[str, Type] = {}  # a type without a kind has been used, but not yet defined
        self._open_records: list[str] = []
        self._first_uses: dict[str, str] = {}
        self._redefined: list[tuple[str, Type]] = []
        self._defaults: list[tuple[str, Field]] = []

    def read(self, text: str, path: str) -> Type:
        root = self._type(read_json(text), "", path)
        for name, place in self._first_uses.items():
            if not self._named[name].kind:
                raise _error(place, f"has the unknown type {name!r}. Define it, or add a reference to its subject")
        for place, again in self._redefined:
            if _outline(again) != _outline(self._named[again.full_name]):
                raise _error(place, f"defines {again.full_name} a second time, and differently")
        return root

    def wrong_defaults(self) -> list[tuple[str, Field]]:
        return [
            (path, field)
            for path, field in self._defaults
            if not is_default_of(field.default, field.type, Strictness.PARSER)
        ]

    def _type(self, node: Any, namespace: str, path: str) -> Type:
        if isinstance(node, list):
            return self._union(node, namespace, path)
        if isinstance(node, str):
            return Type(node) if node in PRIMITIVES else self._use(node, namespace, path)
        kind = _required(node, "type", str, path)
        properties = {key: value for key, value in node.items() if key not in _TYPE_KEYS}
        if kind in PRIMITIVES:
            return Type(kind, properties=properties)
        if kind in ("array", "map"):
            member = _required(node, "items" if kind == "array" else "values", object, path)
            return Type(kind, properties=properties, members=[self._type(member, namespace, path)])
        if kind in NAMED or kind == "error":
            return self._definition(node, properties, namespace, path)
        return self._use(kind, namespace, path)

    def _use(self, name: str, namespace: str, path: str) -> Type:
        full_name = f"{namespace}.{name}" if namespace and "." not in name else name
        is_defined = {
            candidate: candidate in self._named and bool(self._named[candidate].kind) for candidate in (full_name, name)
        }
        # Java falls back on a name without a namespace only once the definition of that name has ended.
        if not is_defined[full_name] and is_defined[name] and not (self.validate and name in self._open_records):
            return self._named[name]
        self._first_uses.setdefault(full_name, path)
        return self._named.setdefault(full_name, Type("", full_name))

    def _union(self, nodes: list[Any], namespace: str, path: str) -> Type:
        branches: dict[str, Type] = {}
        for node in nodes:
            branch = self._type(node, namespace, path)
            if branch.kind == "union":
                raise _error(path, "has a union directly inside a union")
            if branch.branch_name in branches:
                raise _error(path, f"has {branch.branch_name} twice in a union")
            branches[branch.branch_name] = branch
        return Type("union", members=list(branches.values()))

    def _definition(self, node: dict[str, Any], properties: dict[str, Any], namespace: str, path: str) -> Type:
        given = _text(node, "namespace")
        name = _full_name(_required(node, "name", str, path), namespace if given is None else given)
        path = path or name.rpartition(".")[2]
        *spaces, short_name = name.split(".")
        self._check_names([short_name], path)
        self._note_odd_names(spaces, path)
        if name in PRIMITIVES:
            raise _error(path, "has the name of a primitive type")
        definition = self._named.setdefault(name, Type("", name))
        if definition.kind:
            definition = Type("", name)
            self._redefined.append((path, definition))
        definition.is_error = node["type"] == "error"
        definition.kind = "record" if definition.is_error else node["type"]
        definition.doc = _text(node, "doc")
        definition.properties = properties
        definition.aliases = tuple(
            dict.fromkeys(_full_name(alias, definition.namespace) for alias in _aliases(node, path))
        )
        self._note_odd_names([alias.rpartition(".")[2] for alias in definition.aliases], path)
        {"record": self._fill_record, "enum": self._fill_enum, "fixed": _fill_fixed}[definition.kind](
            definition, node, path
        )
        return self._named[name]

    def _fill_record(self, record: Type, node: dict[str, Any], path: str) -> None:
        self._open_records.append(record.full_name)
        for field_node in _required(node, "fields", list, path):
            name = _required(field_node, "name", str, f"a field of {path}")
            if name in record.fields:
                raise _error(path, f"has the field {name} twice")
            self._check_names([name], path)
            record.fields[name] = self._field(field_node, record.namespace, f"{path}.{name}")
        self._open_records.pop()

    def _field(self, node: dict[str, Any], namespace: str, path: str) -> Field:
        field = Field(node["name"], self._type(_required(node, "type", object, path), namespace, path))
        field.doc = _text(node, "doc")
        field.aliases = _aliases(node, path)
        field.properties = {key: value for key, value in node.items() if key not in _FIELD_KEYS}
        field.order = str(node.get("order", "ascending")).lower()
        if field.order not in _ORDERS:
            raise _error(path, f"has an order that is not one of {', '.join(_ORDERS)}")
        field.default = node.get("default", NO_DEFAULT)
        if field.type.kind in ("float", "double") and isinstance(field.default, str):
            field.default = _number_in(field.default)
        if field.default is not NO_DEFAULT:
            self._defaults.append((path, field))
        return field

    def _fill_enum(self, enum: Type, node: dict[str, Any], path: str) -> None:
        enum.symbols = tuple(_required(node, "symbols", list, path))
        if not all(isinstance(symbol, str) for symbol in enum.symbols):
            raise _error(path, "has a symbol that is not a string")
        self._check_names(list(enum.symbols), path)
        if len(set(enum.symbols)) < len(enum.symbols):
            raise _error(path, "has a symbol twice")
        enum.properties.pop("default", None)
        enum.default_symbol = _text(node, "default")
        if enum.default_symbol not in (None, *enum.symbols):
            raise _error(path, f"has the default {enum.default_symbol!r}, which is not one of its symbols")

    def _check_names(self, names: list[str], path: str) -> None:
        for name in names if self.validate else ():
            letters = name.replace("_", "a")
            if not letters[:1].isalpha() or not all(letter.isalpha() or letter.isdecimal() for letter in letters):
                raise _error(path, f"has the name {name!r}. Use letters, digits and _, and do not begin with a digit")
        self._note_odd_names(names, path)

    def _note_odd_names(self, names: list[str], path: str) -> None:
        self.odd_names += [
            (path, name) for name in names if self.validate and not (name.isascii() and name.isidentifier())
        ]


def _fill_fixed(fixed: Type, node: dict[str, Any], path: str) -> None:
    size = node.get("size")
    if type(size) is not int or size < 0 or size not in INTEGERS["int"]:
        raise _error(path, 'needs a "size", as a number of bytes')
    fixed.size = size


def _outline(schema: Type, *, is_use: bool = False) -> object:
    """Returns what must be equal in two definitions of a name."""
    if is_use and schema.full_name:
        return schema.full_name
    fields = [
        (field.name, _outline(field.type, is_use=True), field.default, field.order, field.properties)
        for field in schema.fields.values()
    ]
    members = [_outline(member, is_use=True) for member in schema.members]
    return schema.kind, schema.properties, schema.symbols, schema.size, fields, members


def _number_in(text: str) -> float | str:
    """Parses a number that is given as text, because JSON has no other way to say NaN.

    A text that is not a number is kept, for the check of defaults.
    """
    try:
        is_javas = text.lstrip("+-") in ("NaN", "Infinity") or not set(text.lower()) & set("n_")
        return float(text) if is_javas else text
    except ValueError:
        return text


def _full_name(name: str, namespace: str) -> str:
    return (name if "." in name else f"{namespace}.{name}").removeprefix(".")


def _required(node: Any, key: str, kind: type, path: str) -> Any:
    if not isinstance(node, dict):
        raise _error(path, f'needs a JSON object with "{key}"')
    if key not in node or not isinstance(node[key], kind):
        hints: dict[type, str] = {str: ", as a string", list: ", as a list"}
        raise _error(path, f'needs "{key}"{hints.get(kind, "")}')
    return node[key]


def _text(node: dict[str, Any], key: str) -> str | None:
    value = node.get(key)
    return value if isinstance(value, str) else None


def _aliases(node: dict[str, Any], path: str) -> tuple[str, ...]:
    aliases = node.get("aliases", [])
    if not isinstance(aliases, list) or not all(isinstance(alias, str) for alias in aliases):
        raise _error(path, 'needs "aliases" as a list of strings')
    return tuple(dict.fromkeys(aliases))


def _error(path: str, problem: str) -> InvalidSchemaError:
    return InvalidSchemaError(f"{path or 'the schema'} {problem}")
