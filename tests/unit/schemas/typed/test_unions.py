"""One kind of event is never read as another, in JSON or in Avro."""

import json
from collections.abc import Sequence
from dataclasses import make_dataclass
from io import BytesIO
from typing import Annotated, Any, Literal, NamedTuple

import fastavro
import msgspec
import pytest
from harness.serialization import canned_registry, raw_record, read, write
from harness.typed_events import avro_record
from klamm.client import AsyncConsumer, AsyncProducer, BadRecordError, KafkaConfigurationError
from klamm.client.serialization.models import model_of
from klamm.schemas import Registry
from klamm.schemas.sources import schema_of
from klamm.schemas.typed.codecs import decoder, encoder
from pydantic import BaseModel, Discriminator, Field, JsonValue, RootModel, Tag, create_model, model_validator
from typing_extensions import TypedDict


class Placed(BaseModel, from_attributes=True):
    id: int
    payment: Literal["card", "cash"] = "card"


class Cancelled(BaseModel):
    id: int

    @model_validator(mode="before")
    @classmethod
    def unchanged(cls, content: Any) -> Any:
        return content


class Pair(NamedTuple):
    event: Placed | Cancelled


class Shipped(TypedDict):
    id: int


TaggedPlaced = create_model("Placed", __base__=Placed, kind=(Literal["placed"], "placed"))
TaggedCancelled = create_model("Cancelled", __base__=Cancelled, kind=(Literal["cancelled"], "cancelled"))
StructPlaced = msgspec.defstruct("Placed", [("id", int), ("payment", Literal["card", "cash"], "card")], tag=True)
StructCancelled = msgspec.defstruct("Cancelled", [("id", int)], tag=True)
PLACED = avro_record("shop.Placed", id="int", payment="string")
CANCELLED = avro_record("shop.Cancelled", id="int")
SHIPPED = avro_record("shop.Shipped", id="int")
EVENTS = [PLACED, CANCELLED, SHIPPED]


def read_avro(content: Any, schema: Any, annotation: Any, reader_schema: Any = None) -> Any:
    stream = BytesIO()
    fastavro.schemaless_writer(stream, schema, content)
    for_reader = reader_schema and schema_of(json.dumps(reader_schema))
    return decoder(model_of(annotation), schema_of(json.dumps(schema)), for_reader)(stream.getvalue())


@pytest.mark.parametrize(
    "annotation",
    [
        Placed | Cancelled | None,
        Placed | Shipped,
        Placed | make_dataclass("Lost", [("id", int)]),
        TaggedPlaced | Cancelled,
        TaggedPlaced | create_model("Again", __base__=TaggedPlaced, note=(str, "")),
        list[Placed] | list[Cancelled],
        RootModel[Placed | Cancelled],
        create_model("Day", events=(dict[str, Sequence[Placed | Cancelled]], ...)),
        create_model("Day", pair=(Pair, ...)),
    ],
)
def test_a_union_without_a_tag_is_refused_for_json(annotation: Any) -> None:
    for client in (AsyncProducer, AsyncConsumer):
        with pytest.raises(KafkaConfigurationError, match="no tag"):
            client(value_type=annotation)
    for schema in (None, {"type": "object"}):
        with pytest.raises(KafkaConfigurationError, match="no tag"):
            AsyncProducer(value_type=annotation, registry=Registry("http://127.0.0.1:1"), value_schema=schema)


@pytest.mark.parametrize(("prefix", "error"), [(b"", BadRecordError), (b"\0\0\0\0\1", KafkaConfigurationError)])
def test_with_a_registry_a_union_without_a_tag_reads_no_json(prefix: bytes, error: type[Exception]) -> None:
    with (
        canned_registry(200, '{"schemaType": "JSON", "schema": "{}"}') as url,
        pytest.raises(error, match="no tag"),
    ):
        read(raw_record(prefix + b'{"id": 7}'), value_type=Placed | Cancelled, registry=Registry(url))


def test_types_that_leave_no_doubt_need_no_tag() -> None:
    by_payment = Discriminator(lambda event: "placed" if "payment" in dict(event) else "cancelled")

    class Day(BaseModel):
        pair: tuple[Placed, Cancelled]
        some: Placed | list[Placed] | tuple[Placed, ...] | str | None
        chosen: Annotated[Annotated[Placed, Tag("placed")] | Annotated[Cancelled, Tag("cancelled")], by_payment]
        notes: JsonValue

    day = Day(pair=(Placed(id=1), Cancelled(id=1)), some=[Placed(id=2)], chosen=Cancelled(id=3), notes={"a": [1]})
    assert read(write(day, value_type=Day), value_type=Day).value == day


@pytest.mark.parametrize("fields", [{"payment": "bank"}, {"kind": "placed", "payment": "bank"}, {"kind": "shipped"}])
def test_json_needs_a_known_tag_even_if_the_tags_have_defaults(fields: dict[str, str]) -> None:
    union = TaggedPlaced | TaggedCancelled
    event = {"id": 7} | fields
    for annotation, content in ((union, event), (create_model("Day", events=(list[union], ...)), {"events": [event]})):
        with pytest.raises(BadRecordError):
            read(raw_record(json.dumps(content).encode()), value_type=annotation)


def test_records_from_before_the_union_belong_to_the_only_class_whose_tag_has_a_default() -> None:
    cancelled = create_model("Cancelled", __base__=Cancelled, kind=(Literal["cancelled"], ...))
    old = write(Placed(id=7), value_type=Placed)
    for union in (TaggedPlaced | cancelled, cancelled | TaggedPlaced):
        assert read(old, value_type=union).value == TaggedPlaced(id=7)
        new = cancelled(id=7, kind="cancelled")
        assert read(write(new, value_type=union), value_type=union).value == new
        for fields in ({"payment": "bank"}, {"kind": "shipped"}, {"kind": None}):
            with pytest.raises(BadRecordError):
                read(raw_record(json.dumps({"id": 7} | fields).encode()), value_type=union)
        with pytest.raises(ValueError, match="Shipped"):
            read_avro(("shop.Shipped", {"id": 7}), EVENTS, union)

    class Lost(TypedDict, total=False):
        id: int
        kind: Literal["lost"]

    for other in (TaggedCancelled, Lost):
        with pytest.raises(BadRecordError, match="default"):
            read(old, value_type=TaggedPlaced | other)


def test_a_union_of_avro_can_be_given_as_a_list() -> None:
    assert schema_of(EVENTS) == schema_of(json.dumps(EVENTS))


@pytest.mark.parametrize(
    ("union", "cancelled"),
    [
        (Placed | Cancelled, Cancelled),
        (TaggedPlaced | TaggedCancelled, TaggedCancelled),
        (Annotated[TaggedPlaced | TaggedCancelled, Field(discriminator="kind")], TaggedCancelled),
        (StructPlaced | StructCancelled, StructCancelled),
        (Cancelled, Cancelled),
        (only := make_dataclass("Cancelled", [("id", int)]), only),
    ],
)
def test_the_name_of_an_avro_branch_chooses_the_class(union: Any, cancelled: Any) -> None:
    day = make_dataclass("Day", [("events", dict[str, list[union]])])
    schema = avro_record("Daily", events={"type": "map", "values": {"type": "array", "items": EVENTS}})
    known = ("shop.Cancelled", {"id": 7})
    assert encoder(model_of(union), schema_of(json.dumps(EVENTS)))(cancelled(id=7)) == b"\2\x0e"
    assert read_avro(known, EVENTS, union) == cancelled(id=7)
    assert read_avro({"events": {"a": [known]}}, schema, day) == day({"a": [cancelled(id=7)]})
    for other in (("shop.Shipped", {"id": 7}), ("shop.Placed", {"id": 7, "payment": "bank"})):
        with pytest.raises((ValueError, msgspec.ValidationError)):
            read_avro(other, EVENTS, union)
        with pytest.raises((ValueError, msgspec.ValidationError)):
            read_avro({"events": {"a": [other]}}, schema, day)


@pytest.mark.parametrize("reader_schema", [None, EVENTS])
def test_the_name_of_a_whole_avro_schema_chooses_the_class(reader_schema: Any) -> None:
    assert read_avro({"id": 7}, CANCELLED, Placed | Cancelled, reader_schema) == Cancelled(id=7)
    with pytest.raises(ValueError, match="Shipped"):
        read_avro({"id": 7}, SHIPPED, Placed | Cancelled, reader_schema)


def test_an_avro_record_with_another_name_is_found_by_its_alias_or_its_tag() -> None:
    dropped = avro_record("old.Dropped", id="int")
    renamed = CANCELLED | {"aliases": ["old.Dropped"]}
    content = ("old.Dropped", {"id": 7})
    assert read_avro(content, [PLACED, dropped], Placed | Cancelled, [PLACED, renamed]) == Cancelled(id=7)
    assert read_avro(content, [PLACED, dropped | {"aliases": ["Cancelled"]}], Placed | Cancelled) == Cancelled(id=7)
    flat = avro_record("Event", id="int", kind="string")
    assert read_avro({"id": 7, "kind": "cancelled"}, flat, TaggedPlaced | TaggedCancelled) == TaggedCancelled(id=7)


def test_an_avro_union_needs_no_class_where_the_type_ignores_it_or_takes_a_dict() -> None:
    schema = avro_record("Day", id="int", last=EVENTS)
    content = {"id": 1, "last": ("shop.Shipped", {"id": 7})}
    assert read_avro(content, schema, Cancelled) == Cancelled(id=1)
    assert read_avro(content, schema, dict[str, Any]) == {"id": 1, "last": {"id": 7}}
