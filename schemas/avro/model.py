"""A parsed Avro schema: a graph of types, which has cycles if a record contains itself. Pure."""

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, Final, override

PRIMITIVES: Final = frozenset({"null", "boolean", "int", "long", "float", "double", "bytes", "string"})
NAMED: Final = frozenset({"record", "enum", "fixed"})
INTEGERS: Final = {"int": range(-(2**31), 2**31), "long": range(-(2**63), 2**63)}
NO_DEFAULT: Final = object()


@dataclass(eq=False, slots=True)
class Field:
    """A field of a record. `default` is JSON, as it is in the schema."""

    name: str
    type: Type
    doc: str | None = None
    default: Any = NO_DEFAULT
    order: str = "ascending"
    aliases: tuple[str, ...] = ()
    properties: dict[str, Any] = field(default_factory=dict)


@dataclass(eq=False, slots=True)
class Type:
    """An Avro type. All uses of a name refer to the same object."""

    kind: str  # one of PRIMITIVES or NAMED, or "array", "map", "union"
    full_name: str = ""
    doc: str | None = None
    aliases: tuple[str, ...] = ()  # full names
    properties: dict[str, Any] = field(default_factory=dict)
    members: list[Type] = field(default_factory=list)  # a union's branches, or the one type in an array or map
    fields: dict[str, Field] = field(default_factory=dict)
    symbols: tuple[str, ...] = ()
    default_symbol: str | None = None
    size: int = 0
    is_error: bool = False  # a record that is declared as "error"

    @property
    def name(self) -> str:
        """Without the namespace."""
        return self.full_name.rpartition(".")[2]

    @property
    def namespace(self) -> str:
        """Empty if there is none."""
        return self.full_name.rpartition(".")[0]

    @property
    def branch_name(self) -> str:
        """The name that distinguishes it from the other branches of a union."""
        return self.full_name or self.kind

    @property
    def logical_type(self) -> str:
        """Empty if there is none."""
        name = self.properties.get("logicalType")
        return name if isinstance(name, str) else ""

    @property
    def root_path(self) -> str:
        """How the paths of fields begin in messages, if this is the whole schema."""
        return self.name or "value"

    @override
    def __str__(self) -> str:
        if self.kind == "union":
            return " or ".join(map(str, self.members)) or "an empty union"
        return f"{self.kind} {self.full_name}" if self.full_name else self.kind


class Strictness(IntEnum):
    """How closely a default must fit."""

    PARSER = 0  # Java's parser does not look into strings
    VALUE = 1  # it is a value of the type
    EVERY_READER = 2  # and of a union's first branch, which is the only one that many readers try


def is_default_of(value: Any, schema: Type, strictness: Strictness = Strictness.VALUE) -> bool:
    """Returns whether a default, as JSON, fits a type."""
    match schema.kind, value:
        case "union", _:
            branches = schema.members[:1] if strictness is Strictness.EVERY_READER else schema.members
            return any(is_default_of(value, branch, strictness) for branch in branches)
        case ("null", None) | ("boolean", bool()) | ("string", str()):
            return True
        case _, bool():
            return False
        case "int" | "long", int():
            return value in INTEGERS[schema.kind]
        case "float" | "double", int() | float():
            return True
        case "enum" | "bytes" | "fixed", str() if strictness is Strictness.PARSER:
            return True
        case "enum", str():
            return value in schema.symbols
        case "bytes" | "fixed", str():
            return max(value, default="") <= "\xff" and (schema.kind == "bytes" or len(value) == schema.size)
        case ("array", list()) | ("map", dict()):
            items = value.values() if isinstance(value, dict) else value
            return all(is_default_of(item, schema.members[0], strictness) for item in items)
        case "record", dict():
            fields = schema.fields.values()
            return all(is_default_of(value.get(field.name, field.default), field.type, strictness) for field in fields)
    return False
