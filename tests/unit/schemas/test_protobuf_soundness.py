"""If a comparison finds nothing, the protobuf library reads generated messages back rightly.

KLAMM_SCHEMA_EXAMPLES sets the number of pairs.
"""

import copy
import os
from collections import Counter
from dataclasses import dataclass
from random import Random
from typing import Any

from google.protobuf.message_factory import GetMessageClass
from klamm.schemas.protobuf import compare
from klamm.schemas.protobuf.descriptors import is_map, messages_of, scalar_name
from klamm.schemas.protobuf.files import load
from klamm.schemas.schema import Direction, Import, InvalidSchemaError, Schema, SchemaType

PAIRS = int(os.environ.get("KLAMM_SCHEMA_EXAMPLES", "40"))
SIGNED_32, SIGNED_64 = [0, 2, -1, 2**31 - 1, -(2**31)], [0, 2, -1, 2**63 - 1, -(2**63)]
VALUES: dict[str, list[Any]] = {
    **dict.fromkeys(["int32", "sint32", "sfixed32"], SIGNED_32),
    **dict.fromkeys(["int64", "sint64", "sfixed64"], SIGNED_64),
    **{name: [0, 2, 2**32 - 1] for name in ("uint32", "fixed32")},
    **{name: [0, 2, 2**64 - 1] for name in ("uint64", "fixed64")},
    "bool": [False, True],
    "string": ["", "é"],
    "bytes": [b"", b"\xff"],
    "float": [0.0, 1.5],
    "double": [0.0, 0.1],
}
KIN = [["int32", "int64", "uint32", "uint64", "bool", "E"], ["sint32", "sint64"], ["string", "bytes"]]
KIN += [["fixed32", "sfixed32", "float"], ["fixed64", "sfixed64", "double"], ["A", "B", "Imported"]]
LABELS = ["", "", "optional", "repeated", "required", "map", "oneof x", "oneof y"]


@dataclass
class Member:
    name: str
    number: int
    type: str
    label: str
    has_default: bool = False

    def text(self, syntax: str) -> str:
        kind = f"map<int32, {self.type}>" if self.label == "map" else self.type
        label = self.label if self.label in ("optional", "repeated") else ""
        if syntax == "proto2" and self.label in ("", "required"):
            label = "required" if self.label and self.type in VALUES else "optional"
        default = " [default = 5]" * (self.has_default and syntax == "proto2" and "int" in self.type)
        return f"{label} {kind} {self.name} = {self.number}{default};"


@dataclass
class Model:
    syntax: str
    messages: dict[str, list[Member]]
    enum: dict[str, int]

    def schema(self) -> Schema:
        head = f'syntax = "{self.syntax}"; package p; '
        values = " ".join(f"{name} = {number};" for name, number in self.enum.items())
        imported = Import("i.proto", f"{head} enum E {{ {values} }} {self._message('Imported')}")
        own = " ".join(self._message(name) for name in self.messages if name != "Imported")
        return Schema(SchemaType.PROTOBUF, f'{head} import "i.proto"; {own}', (imported,))

    def _message(self, name: str) -> str:
        blocks: dict[str, str] = {}
        for each in self.messages[name]:
            block = each.label if each.label.startswith("oneof") else ""
            blocks[block] = blocks.get(block, "") + each.text(self.syntax)
        body = " ".join(f"{block} {{ {text} }}" if block else text for block, text in blocks.items())
        return f"message {name} {{ {body} }}"


def new_member(dice: Random, number: int, message: str) -> Member:
    kind = dice.choice(dice.choice(KIN[:-1] if message == "Imported" else KIN))
    return Member(f"f{number}", number, kind, dice.choice(LABELS))


def new_model(dice: Random) -> Model:
    messages = {name: [new_member(dice, number, name) for number in (1, 2, 3)] for name in ("A", "B", "Imported")}
    return Model(dice.choice(["proto2", "proto3"]), messages, {"ZERO": 0, "ONE": 1, "TWO": 2})


def change(dice: Random, model: Model) -> None:
    name = dice.choice(list(model.messages))
    members = model.messages[name]
    one, other = dice.choice(members), dice.choice(members)
    match dice.randrange(14):
        case 0 | 1 | 2:
            one.type = dice.choice(next(kin for kin in KIN if one.type in kin))
        case 3 | 4 | 5:
            one.label = dice.choice(LABELS)
        case 6:
            one.number, other.number = other.number, one.number
        case 7:
            one.name += "_renamed"
        case 8:
            members.append(new_member(dice, dice.randint(4, 9), name))
        case 9 if len(members) > 1:
            members.remove(one)
        case 10:
            model.syntax = "proto2" if model.syntax == "proto3" else "proto3"
        case 11:
            model.messages[name] = model.messages.pop(name)
        case 12:
            one.has_default = True
        case _:
            model.enum = dice.choice([{"ZERO": 0}, {"ZERO": 0, "TWO": 1, "ONE": 2}, {"ONE": 1, "ZERO": 0, "TWO": 2}])


def fill(dice: Random, message: Any, depth: int) -> Any:
    for field in dice.sample(list(message.DESCRIPTOR.fields), len(message.DESCRIPTOR.fields)):
        kind = field.message_type.fields[1] if is_map(field) else field
        if not field.is_required and (dice.random() < 0.25 or (kind.message_type and not depth)):
            continue
        held = getattr(message, field.name)
        for key in range(2 if field.is_repeated else 1):
            if kind.message_type:
                fill(dice, held[key] if is_map(field) else held.add() if field.is_repeated else held, depth - 1)
                continue
            value = dice.choice(values_of(kind))
            if is_map(field):
                held[key] = value
            elif field.is_repeated:
                held.append(value)
            else:
                setattr(message, field.name, value)
    return message


def values_of(field: Any) -> list[Any]:
    if field.enum_type:
        return [*field.enum_type.values_by_number, *([] if field.enum_type.is_closed else [77])]
    return VALUES[scalar_name(field.type)]


def items(message: Any, field: Any, as_list: bool) -> list[Any]:
    value = getattr(message, field.name)
    if field.is_repeated:
        return [value[key] for key in sorted(value)] if is_map(field) else list(value)
    is_absent = field.has_presence and not message.HasField(field.name)
    return [] if is_absent and (as_list or field.message_type) else [value]


def assert_same(written: Any, read: Any) -> None:
    """A field is the one with the same name, or else, if it was renamed, the one with the same number."""
    assert written.DESCRIPTOR.full_name == read.DESCRIPTOR.full_name
    for reader in read.DESCRIPTOR.fields:
        fields = written.DESCRIPTOR
        writer = fields.fields_by_name.get(reader.name) or fields.fields_by_number.get(reader.number)
        if writer is None:
            continue
        as_list = writer.is_repeated or reader.is_repeated
        for was, now in zip(items(written, writer, as_list), items(read, reader, as_list), strict=True):
            if hasattr(was, "DESCRIPTOR"):
                assert_same(was, now)
                continue
            assert (was.encode() if isinstance(was, str) else was) == (now.encode() if isinstance(now, str) else now)
            if writer.enum_type and reader.enum_type and (symbol := writer.enum_type.values_by_number.get(was)):
                assert reader.enum_type.values_by_name.get(symbol.name, symbol).number == now


def assert_is_read_rightly(dice: Random, writer: Schema, reader: Schema) -> None:
    names = {indexes: name for name, indexes, _ in messages_of(load(reader).file)}
    for name, indexes, declared in messages_of(load(writer).file):
        for _ in range(0 if declared.options.map_entry else 10):
            written = fill(dice, GetMessageClass(load(writer).pool.FindMessageTypeByName(name))(), 2)
            read = GetMessageClass(load(reader).pool.FindMessageTypeByName(names[indexes]))()
            read.ParseFromString(written.SerializeToString())
            assert read.IsInitialized()
            assert_same(written, read)


def test_without_a_difference_messages_are_read_rightly() -> None:
    counts: Counter[str] = Counter()
    for seed in range(PAIRS):
        dice = Random(seed)
        changed = copy.deepcopy(model := new_model(dice))
        for _ in range(dice.randint(1, 3)):
            change(dice, changed)
        old, new = model.schema(), changed.schema()
        try:
            load(new)
        except InvalidSchemaError:
            counts["invalid"] += 1
            continue
        for direction, writer, reader in ((Direction.BACKWARD, old, new), (Direction.FORWARD, new, old)):
            found = compare(new, old, direction)
            counts["safe" if not found else "incompatible" if found[0].is_incompatible else "hazard"] += 1
            if not found:
                try:
                    assert_is_read_rightly(dice, writer, reader)
                except Exception as error:
                    error.add_note(f"seed {seed}\nwriter: {writer}\nreader: {reader}")
                    raise
    print(dict(counts))
    assert min(counts["safe"], counts["hazard"], counts["incompatible"]) > PAIRS // 20
