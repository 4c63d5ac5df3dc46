"""A mask hides its field, and nothing else, in records of generated Avro, Protobuf and JSON schemas."""

import asyncio
import itertools
import json
from dataclasses import dataclass
from io import BytesIO

import fastavro
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from klamm.client import ConsumerRecord
from klamm.console.records.contents import Contents
from klamm.console.records.file_schemas import FileSchema
from klamm.console.records.masks import HIDDEN, Mask
from klamm.console.records.settings import ConsoleSettings, TopicSchemas
from klamm.schemas.schema import Schema, SchemaType


@dataclass(frozen=True)
class Shape:
    """A text, a record, or a list, map or union of records. A union has two equal branches, and uses `branch`."""

    kind: str
    fields: tuple[tuple[str, Shape], ...] = ()
    branch: int = 0


TEXT = Shape("text")
NAMES = ("card", "number", "Holder")
MAP_KEY = "entry"
CARD = Shape("record", (("card", Shape("union", (("number", TEXT), ("Holder", TEXT)), 1)),))


def with_fields(inner, kinds=("record", "list", "map", "union")):
    fields = st.dictionaries(st.sampled_from(NAMES), inner, min_size=1).map(lambda named: tuple(named.items()))
    return st.builds(Shape, st.sampled_from(kinds), fields, st.integers(0, 1))


SHAPES = with_fields(st.recursive(st.just(TEXT), with_fields, max_leaves=4), ["record"])
PATHS = st.lists(st.sampled_from([name.lower() for name in NAMES]), min_size=1, max_size=3).map(tuple)


def text_at(path):
    return f"<{'/'.join(path)}>"


def inner_path(shape, path, name):
    return (*path, *([MAP_KEY] if shape.kind == "map" else []), name.lower())


def paths_of_texts(shape, path=()):
    if shape is TEXT:
        yield path
    for name, member in shape.fields:
        yield from paths_of_texts(member, inner_path(shape, path, name))


def value_of(shape, union, path=()):
    """Each text names its own path. `union` writes the value of a union."""
    if shape is TEXT:
        return text_at(path)
    record = {name: value_of(member, union, inner_path(shape, path, name)) for name, member in shape.fields}
    if shape.kind == "union":
        return union(record, shape.branch, path)
    return {"record": record, "list": [record, record], "map": {MAP_KEY: record}}[shape.kind]


def avro_type(shape, namespace="shop", path=()):
    if shape is TEXT:
        return "string"

    def record(branch):
        # Only the branch in use has the names that the value mentions.
        inner = namespace if branch == shape.branch else f"{namespace}.unused{len(path)}"
        fields = [
            {"name": name, "type": avro_type(member, inner, inner_path(shape, path, name))}
            for name, member in shape.fields
        ]
        return {"type": "record", "name": avro_name(namespace, path, branch), "fields": fields}

    used = record(shape.branch)
    if shape.kind == "union":
        return [record(0), record(1), "null"]
    return {"record": used, "list": {"type": "array", "items": used}, "map": {"type": "map", "values": used}}[
        shape.kind
    ]


def avro_name(namespace, path, branch):
    return f"{namespace}.R{branch}_{'_'.join(path)}"


def as_avro(shape, sandbox):
    schema = avro_type(shape)
    value = value_of(shape, lambda record, branch, path: (avro_name("shop", path, branch), record))
    data = BytesIO()
    fastavro.schemaless_writer(data, schema, value)
    return FileSchema("test", Schema(SchemaType.AVRO, json.dumps(schema))), data.getvalue()


def message_text(name, shape):
    lines = []
    numbers = itertools.count(1)
    for field, member in shape.fields:
        kind = "string" if member is TEXT else f"Of{field}"
        if member is not TEXT:
            lines.append(message_text(kind, member))
        label = {"list": f"repeated {kind}", "map": f"map<string, {kind}>"}.get(member.kind, kind)
        line = f"{label} {field} = {next(numbers)};"
        if member.kind == "union":
            line = f"oneof {field}_choice {{ {kind} other_{field} = {next(numbers)}; {line} }}"
        lines.append(line)
    return f"message {name} {{ {' '.join(lines)} }}"


def as_protobuf(shape, sandbox):
    schema = Schema(SchemaType.PROTOBUF, f'syntax = "proto3"; {message_text("Root", shape)}')
    text = json.dumps(value_of(shape, lambda record, *_: record))
    (encoded,) = asyncio.run(sandbox.encode([(schema, text.encode())]))
    assert not encoded.problem
    return FileSchema("test", schema), encoded.data


def json_type(shape):
    if shape is TEXT:
        return {"type": "string"}
    record = {"type": "object", "properties": {name: json_type(member) for name, member in shape.fields}}
    return {
        "record": record,
        "list": {"type": "array", "items": record},
        "map": {"type": "object", "additionalProperties": record},
        "union": {"anyOf": [{"type": "null"}, record]},
    }[shape.kind]


def as_json(shape, sandbox):
    data = json.dumps(value_of(shape, lambda record, *_: record)).encode()
    return FileSchema("test", Schema(SchemaType.JSON, json.dumps(json_type(shape)))), data


@pytest.fixture(scope="module")
def sandbox():
    contents = Contents()
    yield contents.sandbox
    asyncio.run(contents.close())


def shown(sandbox, schema, data, field):
    masks = (Mask("pay", value=frozenset([field])),)
    contents = Contents(ConsoleSettings(schemas=(TopicSchemas("pay", schema),), masks=masks))
    contents.sandbox = sandbox
    record = ConsumerRecord("pay", 0, 0, 0, 0, 0, None, data, [], None, -1, len(data), -1)
    (result,) = asyncio.run(contents.show("pay", [record]))
    assert not result.value.problem
    return result


@pytest.mark.parametrize("written", [as_avro, as_protobuf, as_json])
@settings(max_examples=30, deadline=None)
@given(shape=SHAPES, masked=PATHS)
@example(shape=CARD, masked=("card", "number"))
def test_a_text_is_hidden_exactly_if_the_mask_is_part_of_its_path(sandbox, written, shape, masked):
    searched = shown(sandbox, *written(shape, sandbox), ".".join(masked)).searched
    for path in paths_of_texts(shape):
        is_masked = any(path[start : start + len(masked)] == masked for start in range(len(path)))
        assert (text_at(path) not in searched) == is_masked, searched


def test_a_mask_may_name_the_branch_as_the_page_shows_it(sandbox):
    searched = shown(sandbox, *as_avro(CARD, sandbox), "card.shop.r1_card.number").searched
    assert text_at(("card", "number")) not in searched
    assert text_at(("card", "holder")) in searched


def test_the_name_of_a_branch_does_not_make_a_plain_value_structured(sandbox):
    schema = FileSchema("test", Schema(SchemaType.AVRO, '["int", "long"]'))
    assert shown(sandbox, schema, b"\x02\x0e", "number").value.data == {"long": HIDDEN}
