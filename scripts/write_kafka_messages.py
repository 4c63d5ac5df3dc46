"""Writes broker/kafka/typed/: one class for each of Kafka's messages and their parts, for all versions that are served.

`make messages` runs this program. With `--check`, it changes nothing, and fails if the files are out of date.

The fields come from kio's schemas and from `derived_schemas.py`. As in Apache Kafka, a class has every field that any
of its versions has:

* In a request, a field that some version lacks has Kafka's default. The decoder makes a subclass for each version.
* In a response, a handler must pass each field of the newest version for which Kafka declares no default.
"""

import argparse
import dataclasses
import re
import sys
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any, Final, NamedTuple, get_args, get_origin

from klamm.broker.kafka.decoder import without_none
from klamm.broker.kafka.derived_schemas import derived_schema
from klamm.broker.kafka.messages import TYPED_APIS, class_name, typed_request_name
from klamm.broker.kafka.table import Api

FOLDER: Final = Path(__file__).resolve().parent.parent / "broker" / "kafka" / "typed"
NOTICE: Final = "Written by `make messages`; do not edit."


class Primitive(NamedTuple):
    """How one of Kafka's types is written in Python."""

    annotation: str
    empty: str  # Kafka's default for a field that declares none


INTEGER: Final = Primitive("int", "0")
TIME: Final = Primitive("timedelta", "timedelta(0)")
PRIMITIVES: Final = {
    "bool": Primitive("bool", "False"),
    "int8": INTEGER,
    "int16": INTEGER,
    "uint16": INTEGER,
    "int32": INTEGER,
    "int64": INTEGER,
    "float64": Primitive("float", "0.0"),
    "string": Primitive("str", '""'),
    "bytes": Primitive("bytes", 'b""'),
    "records": Primitive("bytes", 'b""'),
    "uuid": Primitive("UUID", "None"),
    "error_code": Primitive("ErrorCode", "ErrorCode.NONE"),
    "timedelta_i32": TIME,
    "timedelta_i64": TIME,
    "datetime_i64": Primitive("datetime", "None"),
}

type Field = dict[int, dataclasses.Field[Any]]
"""One field, in each version that has it."""


@dataclasses.dataclass
class Part:
    """A message, or a structure in it."""

    name: str
    is_request: bool
    versions: list[int] = dataclasses.field(default_factory=list)
    fields: dict[str, Field] = dataclasses.field(default_factory=dict)


def main() -> None:
    parser = argparse.ArgumentParser(description="Writes the typed classes of Kafka's messages.")
    parser.add_argument("--check", action="store_true", help="only check that the files are up to date")
    is_check = parser.parse_args().check

    wanted = {f"{name}.py": module_text(api) for name, api in TYPED_APIS.items()}
    wanted["__init__.py"] = f'"""One typed class for each Kafka message, for all its versions. {NOTICE}"""\n'
    existing = {path.name: path.read_text() for path in FOLDER.glob("*.py")}
    if is_check:
        if existing != wanted:
            sys.exit("The generated code in broker/kafka/typed/ is out of date. Run: make messages")
        return
    FOLDER.mkdir(exist_ok=True)
    for name in existing.keys() - wanted.keys():
        (FOLDER / name).unlink()
    for name, text in wanted.items():
        (FOLDER / name).write_text(text)


def module_text(api: Api) -> str:
    parts = [*parts_of(api, "request"), *parts_of(api, "response")]
    classes = "\n\n\n".join(class_text(part) for part in parts)
    versions = versions_text(api.min_version, api.max_version)
    docstring = f'"""{class_name(api.name, "")} (key {api.key}), {versions}. {NOTICE}"""'
    return f"{docstring}\n\n{imports_text(classes)}\n\n\n{classes}\n"


def parts_of(api: Api, side: str) -> list[Part]:
    """Returns the whole "request" or "response", and then its parts."""
    is_request = side == "request"
    parts: dict[str, Part] = {}
    # The newest version comes first, so that its fields keep their order.
    for version in range(api.max_version, api.min_version - 1, -1):
        module = derived_schema(api.name, version, side, class_name(api.name, side.capitalize()))
        for kind in reversed(vars(module).values()):
            if not isinstance(kind, type):
                continue
            name = typed_name(kind, is_request)
            part = parts.setdefault(name, Part(name, is_request))
            part.versions.append(version)
            for field in dataclasses.fields(kind):
                part.fields.setdefault(field.name, {})[version] = field
    return list(parts.values())


def typed_name(kind: type, is_request: bool) -> str:
    return typed_request_name(kind.__name__) if is_request else kind.__name__


def class_text(part: Part) -> str:
    fields = list(part.fields.items())
    if part.is_request:
        head = [f"class {part.name}:", "    __slots__ = ()", ""]
    else:
        # Not kw_only, because a call with keywords takes twice as long, and a response can have thousands of parts.
        head = ["@dataclass(slots=True)", f"class {part.name}:"]
        fields.sort(key=lambda named: default_of(named[1], part) is not None)
    lines = [field_text(name, field, part) for name, field in fields]
    return "\n".join([*head, *lines]).rstrip()


def field_text(name: str, field: Field, part: Part) -> str:
    text = f"    {name}: {annotation_of(field, part.is_request)}"
    default = default_of(field, part)
    if default is not None:
        text += f" = {default}"
    if len(field) < len(part.versions):
        text += f"  # {versions_text(min(field), max(field))}"
    return text


def annotation_of(field: Field, is_request: bool) -> str:
    newest = field[max(field)]
    kind, _ = without_none(newest.type)
    kafka_type = newest.metadata.get("kafka_type")
    is_array = get_origin(kind) is tuple
    if is_array:
        kind, _ = without_none(get_args(kind)[0])
    annotation = typed_name(kind, is_request) if kafka_type is None else PRIMITIVES[kafka_type].annotation
    if is_array:
        annotation = f"tuple[{annotation}, ...]"
    return f"{annotation} | None" if is_nullable(field) else annotation


def is_nullable(field: Field) -> bool:
    return any(without_none(version.type)[1] for version in field.values())


def default_of(field: Field, part: Part) -> str | None:
    """Returns the source code of the field's default, or None if it has none."""
    newest = field[max(field)]
    is_in_all_versions = len(field) == len(part.versions)
    if part.is_request and is_in_all_versions:
        return None
    if newest.default is not dataclasses.MISSING:
        return value_text(newest.default, newest.metadata.get("kafka_type"))
    if not part.is_request and max(part.versions) in field:
        return None
    if is_nullable(field):
        return "None"
    if get_origin(newest.type) is tuple:
        return "()"
    return PRIMITIVES[newest.metadata["kafka_type"]].empty


def value_text(value: Any, kafka_type: str | None) -> str:
    if kafka_type == "error_code":
        return f"ErrorCode.{value.name.upper()}"
    if isinstance(value, timedelta):
        return f"timedelta(milliseconds={value // timedelta(milliseconds=1)})"
    return f'"{value}"' if isinstance(value, str) else repr(value)


def versions_text(oldest: int, newest: int) -> str:
    return f"version {oldest}" if oldest == newest else f"versions {oldest} to {newest}"


def imports_text(classes: str) -> str:
    def imports(module: str, *names: str) -> Iterator[str]:
        used = [name for name in names if re.search(rf"\b{name}\b", classes)]
        if used:
            yield f"from {module} import {', '.join(used)}"

    groups = [
        [*imports("dataclasses", "dataclass"), *imports("datetime", "datetime", "timedelta"), *imports("uuid", "UUID")],
        [*imports("....proto.errors", "ErrorCode")],
    ]
    return "\n\n".join("\n".join(group) for group in groups if group)


if __name__ == "__main__":
    main()
