"""Generates Avro schemas, their next versions, and records, all from a seed. `KLAMM_AVRO_PAIRS` says how many."""

import base64
import copy
import functools
import json
import os
from collections.abc import Iterator
from io import BytesIO
from random import Random
from typing import Any, NamedTuple

import fastavro
from klamm.schemas import avro
from klamm.schemas.avro.model import Type
from klamm.schemas.avro.parser import parse
from klamm.schemas.avro.scalars import notation
from klamm.schemas.schema import Difference, Direction, InvalidSchemaError, Schema, SchemaType

SCALARS: list[Any] = [
    *("null", "boolean", "int", "long", "float", "double", "bytes", "string", {"type": "string"}),
    {"type": "int", "logicalType": "date"},
    {"logicalType": "time-millis", "type": "int"},
    *({"type": "long", "logicalType": name} for name in ("timestamp-millis", "timestamp-micros", "time-micros")),
    *({"type": "bytes", "scale": s, "logicalType": "decimal", "precision": p} for p, s in ((6, 2), (9, 2), (9, 4))),
]
NOTES: list[Any] = [1e7, 1.5e-4, 0.001, 100.0, -0.0, 2**62, 'é\x1f\x7f\n"\\u001f/😀', {"b": [None], "a": True}, None]
DEFAULTS: list[Any] = [None, True, 0, 2**33, 1.5, "", "A", "ab", "€", "NaN", [], {}]
ODDITIES: list[Any] = [None, 1, -1, "", "a-b", "1a", "é", "int", "a.T1", "T2", "IGNORE", [], ["A", "A"], {}, [[]]]


class Pair(NamedTuple):
    """Two valid versions."""

    reader: Schema
    writer: Schema

    def differences(self) -> list[Difference]:
        return [each for each in avro.compare(self.reader, self.writer, Direction.BACKWARD) if not each.is_remark]

    def records(self) -> list[bytes]:
        """Some of the writer's, with the extremes of each type."""
        random, root = Random(self.writer.text), parse(self.writer).root
        codec = avro.codec(self.writer)
        return [codec.encode(_value(random, root, 0)) for _ in range(6)]


def schema_of(node: Any) -> Schema:
    return Schema(SchemaType.AVRO, json.dumps(node))


@functools.lru_cache(16)
def for_fastavro(schema: Schema) -> Any:
    """From the text that a registry serves, in which no name is used before its definition."""
    return fastavro.parse_schema(json.loads(avro.check(schema).stored))


def by_fastavro(data: bytes, writer: Schema, reader: Schema | None = None) -> Any:
    return fastavro.schemaless_reader(BytesIO(data), for_fastavro(writer), reader and for_fastavro(reader))


def count(default: int) -> int:
    return int(os.environ.get("KLAMM_AVRO_PAIRS", default))


def pairs(number: int) -> Iterator[Pair]:
    """In half of them, the old version reads."""
    seed = 0
    while number:
        seed += 1
        maker = _Maker(Random(seed))
        old = maker.record(3)
        new = copy.deepcopy(old)
        for _ in range(maker.random.randint(1, 3)):
            maker.change(new)
        both = [schema_of(new), schema_of(old)]
        if old != new and all(map(is_valid, both)):
            number -= 1
            yield Pair(*(both if seed % 2 else both[::-1]))


def odd_schemas(number: int) -> Iterator[Schema]:
    """Each has one strange value or lacks one key. Many of them are invalid."""
    for seed in range(number):
        random = Random(seed)
        root = _Maker(random).record(2)
        node = random.choice(list(_objects(root)))
        key = random.choice([*node, "default", "order", "aliases", "namespace", "doc"])
        node[key] = random.choice(ODDITIES + DEFAULTS)
        if seed % 5 == 0:
            del node[key]
        yield schema_of(root)


def is_valid(schema: Schema) -> bool:
    """For the strict parser of Java, which also checks defaults."""
    try:
        return not avro.check(schema).hazard
    except InvalidSchemaError:
        return False


def is_read_rightly(written: Any, read: Any) -> bool:
    """Needs no schema: a renamed field keeps the part before `_`, keys of maps begin with k, enums default to OTHER."""
    if isinstance(written, dict) and isinstance(read, dict):
        written, read = ({key.partition("_")[0]: item for key, item in each.items()} for each in (written, read))
        are_keys_kept = not any(key.startswith("k") for key in written.keys() ^ read.keys())
        return are_keys_kept and all(is_read_rightly(written[key], read[key]) for key in written.keys() & read.keys())
    if isinstance(written, list) and isinstance(read, list):
        return len(written) == len(read) and all(map(is_read_rightly, written, read, strict=True))
    if isinstance(written, str) and isinstance(read, bytes):
        return written.encode() == read
    return written == read or (read == "OTHER" and written in ("A", "B", "C")) or repr(written) == repr(read) == "nan"


class _Maker:
    def __init__(self, random: Random) -> None:
        self.random = random
        self._numbers = iter(range(1, 10_000))
        self._names: list[str] = []

    def record(self, depth: int) -> dict[str, Any]:
        node = self._named("record")
        node["fields"] = [self._field(depth - 1) for _ in range(self.random.randint(1, 3))]
        return node

    def change(self, root: dict[str, Any]) -> None:
        random = self.random
        node = random.choice(list(_objects(root)))
        slot = next((key for key in ("items", "values") if key in node), "type")
        is_field = node.get("name", "").startswith("f")
        if "name" in node and random.random() < 0.25:
            self._rename(node, is_field)
        elif "fields" in node:
            place = random.randint(0, len(node["fields"]))
            node["fields"][place : place + random.randint(0, 1)] = [self._field(1)] * random.randint(0, 1)
        elif "symbols" in node:
            node["symbols"] = self._symbols()
        elif "size" in node:
            node["size"] += 1
        elif is_field or slot != "type":
            node[slot] = self._other_type(node[slot])
        else:
            other = random.choice([each for each in SCALARS if isinstance(each, dict)])
            node.clear()
            node.update(other)

    def _rename(self, node: dict[str, Any], is_field: bool) -> None:
        old = node["name"]
        if old.endswith("_new"):
            return
        if is_field or self.random.random() < 0.5:
            node["name"] += "_new"
        else:
            node["namespace"] = "moved"
        others = [f"f{self.random.randint(1, 6)}"] if is_field else self._names
        node["aliases"] = self.random.choice([[], [old], [old], [self.random.choice(others or [old])]])
        if is_field and node["aliases"] != [old]:  # then it is another field, or stands for another
            node["name"] = f"f{next(self._numbers)}"

    def _other_type(self, old: Any) -> Any:
        branches = [*old] if isinstance(old, list) else [old]
        branches.insert(self.random.randint(0, len(branches)), self._type(1))
        number = self.random.choice(["int", "long", "float", "double", "string", "bytes"])
        return self.random.choice([number, branches, branches[1:], branches[::-1], branches[0]])

    def _type(self, depth: int) -> Any:
        random = self.random
        match random.randrange(12) if depth > 0 else 0:
            case 4:
                return self.record(depth)
            case 5:
                default = random.choice([{}, {"default": "OTHER"}])
                return self._named("enum") | {"symbols": self._symbols()} | default
            case 6:
                return self._named("fixed") | {"size": 2}
            case 7:
                return {"items": self._member(depth), "type": "array"}
            case 8:
                return {"type": "map", "values": self._member(depth)}
            case 9 | 10:
                return [self._type(depth - 1 + place % 2) for place in range(random.randint(1, 3))]
            case 11:
                return ["null", self._member(depth)]
        return copy.deepcopy(random.choice(SCALARS))

    def _member(self, depth: int) -> Any:
        """Only here may a type contain itself, so that each schema has finite records."""
        return self.random.choice(self._names) if self.random.random() < 0.3 else self._type(depth - 1)

    def _field(self, depth: int) -> dict[str, Any]:
        node = {"name": f"f{next(self._numbers)}", "type": self._type(depth)} | self._extras()
        fitting = (each for each in self.random.sample(DEFAULTS, 12) if _takes(node["type"], each))
        if self.random.random() < 0.6 and (default := next(fitting, self)) is not self:
            node["default"] = default
        return node

    def _named(self, kind: str) -> dict[str, Any]:
        name = "Twin" if self.random.random() < 0.1 else f"T{next(self._numbers)}"
        namespace = self.random.choice(["a", "a", "b.c", "", None])
        if namespace or not self._names:
            self._names.append(f"{namespace}.{name}" if namespace else name)
        return self._extras() | {"name": name, "type": kind} | ({} if namespace is None else {"namespace": namespace})

    def _symbols(self) -> list[str]:
        return [*self.random.sample("ABC", self.random.randint(1, 3)), "OTHER"]

    def _extras(self) -> dict[str, Any]:
        extras = {"note": [self.random.choice(NOTES)], "doc": "Some\ttext", "order": "descending"}
        return {key: value for key, value in extras.items() if self.random.random() < 0.15}


def _takes(node: Any, default: Any) -> bool:
    return is_valid(
        schema_of({"type": "record", "name": "R", "fields": [{"name": "f", "type": node, "default": default}]})
    )


def _objects(node: Any) -> Iterator[dict[str, Any]]:
    if isinstance(node, dict):
        yield node
        node = [node.get(key) for key in ("type", "fields", "items", "values")]
    for each in node if isinstance(node, list) else ():
        yield from _objects(each)


def _value(random: Random, schema: Type, depth: int) -> Any:
    size = random.randint(0, 2) if depth < 5 else 0
    match schema.kind:
        case "record":
            return {name: _value(random, field.type, depth + 1) for name, field in schema.fields.items()}
        case "array":
            return [_value(random, schema.members[0], depth + 1) for _ in range(size)]
        case "map":
            return {f"k{number}": _value(random, schema.members[0], depth + 1) for number in range(size)}
        case "union":
            plain = [each for each in schema.members if each.kind != "record" or depth < 5]
            branch = random.choice(plain or schema.members)
            return {branch.branch_name: _value(random, branch, depth + 1)}
        case "enum":
            return random.choice(schema.symbols)
    if notation(schema) == "decimal":
        return f"{random.choice([1, -128, 10 ** schema.properties['precision'] - 1])}E-{schema.properties['scale']}"
    if notation(schema):
        return random.choice([0, 20_484, 1_234_567])
    if schema.kind in ("bytes", "fixed"):
        return base64.b64encode(random.randbytes(schema.size or size)).decode()
    return random.choice(_EXTREMES[schema.kind])


_EXTREMES: dict[str, list[Any]] = {
    "null": [None],
    "boolean": [True, False],
    "int": [0, 2**31 - 1, -(2**31)],
    "long": [0, 2**63 - 1, -(2**63)],
    "float": [0.1, 3.4028234e38, "NaN"],
    "double": [0.1, 1.7e308, "-Infinity"],
    "string": ["", "é😀", "NaN", "AAAA"],
}
