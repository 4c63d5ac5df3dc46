"""`value_type` and `key_type` without a registry: a value comes back equal, or is refused."""

import json
import math
import sys
from dataclasses import dataclass, make_dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal, NewType, TypeAliasType
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest
from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp
from harness.serialization import raw_record, read, read_async, write
from klamm.client import AsyncConsumer, AsyncProducer, BadRecordError, ConsumerRecord, Job, KafkaConfigurationError
from klamm.client.errors import ArgumentTypeError, IllegalArgumentError
from klamm.client.produce.config import producer_config
from pydantic import BaseModel, Field, SecretStr, create_model

NOON = datetime(2026, 1, 31, 12, 0, 0, 123456, UTC)
VIENNA = ZoneInfo("Europe/Vienna")


class Color(Enum):
    RED = "red"


class Paid(BaseModel):
    cents: int


class Refund(BaseModel):
    cents: int


class PaidByCard(Paid):
    card: str


class Opened(BaseModel):
    kind: Literal["opened"] = "opened"


class Closed(BaseModel):
    kind: Literal["closed"] = "closed"


class Page[T](BaseModel):
    entries: list[T]


class Folder(BaseModel, defer_build=True):
    folders: list[Folder]


@dataclass
class Line:
    count: int


def model_with(annotation: Any, **config: Any) -> Any:
    return create_model("Event", __config__=config, field=(annotation, ...))


def dataclass_with(annotation: Any) -> Any:
    return make_dataclass("Event", [("field", annotation)])


def struct_with(annotation: Any) -> Any:
    return msgspec.defstruct("Event", [("field", annotation)])


def written_by(annotation: Any, serializer: Any) -> Any:
    return Annotated[annotation, pydantic.PlainSerializer(serializer)]


def trip(value: Any, annotation: Any) -> Any:
    return read(write(value, value_type=annotation), value_type=annotation).value


each_library = pytest.mark.parametrize("make_type", [model_with, dataclass_with, struct_with])


@each_library
@pytest.mark.parametrize(
    "content",
    [Decimal("1.10"), NOON, NOON.replace(tzinfo=None), timedelta(1, 2, 3), UUID(int=1), Color.RED, 2**70, 0.1, Line(1)],
)
def test_fields_come_back_equal(make_type: Any, content: Any) -> None:
    event = make_type(type(content))
    assert trip(event(field=content), event) == event(field=content)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Opened | Closed, Closed()),
        (Annotated[Opened | Closed, Field(discriminator="kind")] | None, Closed()),
        (TypeAliasType("Change", Opened | Closed), Closed()),
        (list[Paid], [Paid(cents=1)]),
        (Page[Paid], Page(entries=[Paid(cents=1)])),
        (Folder, Folder(folders=[{"folders": []}])),
        (mixed := dataclass_with(Paid), mixed(Paid(cents=1))),
        (dict[str, Any], {"cents": [1]}),
        (Duration, Duration(seconds=3)),
        (Duration | None, Duration()),
        (Line | None, None),
    ],
)
def test_other_types_come_back_equal(annotation: Any, value: Any) -> None:
    assert trip(value, annotation) == value


@pytest.mark.parametrize(
    ("annotation", "key", "written"),
    [
        (str, "änn", "änn".encode()),
        (NewType("Customer", str), "ann", b"ann"),
        (int | None, 7, b"7"),
        (UUID, UUID(int=0), b"00000000-0000-0000-0000-000000000000"),
        (bytes, b"\xff", b"\xff"),
        (Line, Line(1), b'{"count":1}'),
    ],
)
def test_keys_are_written_as_other_clients_write_them(annotation: Any, key: Any, written: bytes) -> None:
    record = write(b"", key, key_type=annotation)
    assert record.key == written
    assert read(record, key_type=annotation).key == key


def test_aliases_are_written_and_computed_fields_and_private_attributes_are_not() -> None:
    class Price(BaseModel, extra="forbid"):
        net_cents: int = Field(alias="netCents")
        _is_shown: bool = False

        @pydantic.computed_field
        def gross_cents(self) -> int:
            return 2 * self.net_cents

    price = Price(netCents=1)
    price._is_shown = True
    assert json.loads(write(price, value_type=Price).value) == {"netCents": 1}


@each_library
def test_a_reader_ignores_unknown_fields_and_checks_the_others(make_type: Any) -> None:
    assert read(raw_record(b'{"field": 1, "new": 2}'), value_type=make_type(int)).value.field == 1
    for content in (b'{"field": "tea"}', b'{"field": 1.5}', b"{}", b"null", b""):
        with pytest.raises(BadRecordError):
            read(raw_record(content), value_type=make_type(int))


@pytest.mark.parametrize("argument", ["key_type", "value_type"])
def test_a_missing_part_needs_none_in_its_type(argument: str) -> None:
    with pytest.raises(ArgumentTypeError, match=argument):
        write(None, **{argument: Paid})
    for reader in (read, read_async):
        with pytest.raises(BadRecordError, match=argument):
            reader(raw_record(None), **{argument: Paid})
        assert reader(raw_record(None), **{argument: Paid | None}) == raw_record(None)


@pytest.mark.parametrize(("annotation", "value"), [(Paid, Refund(cents=1)), (Line, {}), (Duration, Timestamp())])
def test_a_value_of_another_class_is_refused(annotation: Any, value: Any) -> None:
    with pytest.raises(ArgumentTypeError):
        write(value, value_type=annotation)


@pytest.mark.parametrize(
    "annotation",
    [
        Paid | Refund,
        list[Paid | Refund | None],
        Annotated[int, Field(serialization_alias="other")],
        Annotated[int, Field(validation_alias="other")],
        Annotated[int, Field(validation_alias=pydantic.AliasPath("field", 0))],
        SecretStr,
        pydantic.Secret[int],
        dict[str, model_with(pydantic.SecretBytes | None)],
        dataclass_with(SecretStr),
    ],
)
def test_a_field_that_always_changes_is_refused_when_the_producer_is_made(annotation: Any) -> None:
    with pytest.raises(KafkaConfigurationError, match=r"Event\.field"):
        AsyncProducer(value_type=model_with(annotation))


def test_a_secret_can_be_read_and_can_be_revealed_on_purpose() -> None:
    class Login(BaseModel):
        field: SecretStr | None = None

        @pydantic.field_serializer("field")
        def reveal(self, secret: SecretStr) -> str:
            return secret.get_secret_value()

    record = write(Login(field="tea"), value_type=Login)
    assert read(record, value_type=model_with(SecretStr)).value.field == SecretStr("tea")


@pytest.mark.parametrize(
    ("event", "harmless", "changed"),
    [
        (model_with(float | None), None, math.inf),
        (model_with(list[float | None]), [1.0], [math.nan]),
        (model_with(Paid), Paid(cents=1), PaidByCard(cents=1, card="visa")),
        (model_with(Any), "text", SecretStr("tea")),
        (model_with(dict), {"a": 1}, {1: 1}),
        (model_with(list), [1], [(1, math.inf)]),
        (model_with(dict[str | None, int]), {"a": 1}, {None: 1}),
        (model_with(str | UUID), "text", str(UUID(int=1))),
        (model_with(Annotated[int, pydantic.AfterValidator(lambda euros: euros * 100)]), 0, 1),
        (model_with(written_by(float, lambda euros: euros * 100)), 0.0, 0.01),
        (model_with(written_by(datetime, lambda at: f"{at:%Y-%m-%dT%H:%M:%S}")), NOON.replace(tzinfo=None), NOON),
        (model_with(written_by(datetime, lambda at: f"{at:%Y-%m-%dT%H:%M:%S}Z")), NOON, NOON.astimezone(VIENNA)),
        (
            create_model("Event", field=(written_by(float, lambda price: round(price)), Field(0.0, exclude=True))),
            0,
            0.3,
        ),
        (create_model("Event", field=(Any, Field("", exclude=True))), "", UUID(int=1)),
        (model_with(bytes, ser_json_bytes="base64"), b"", b"tea"),
        (create_model("Event", field=(int, Field(0, exclude=True))), 0, 1),
        (dataclass_with(int), 1, "one"),
        (dataclass_with(str), "text", NOON),
        (dataclass_with(float | None), 1.0, math.inf),
        (struct_with(float), 1, 2**53 + 1),
        (struct_with(Any), [1], b"tea"),
    ],
)
def test_a_value_that_would_change_is_refused_even_after_good_ones(event: Any, harmless: Any, changed: Any) -> None:
    serializer = producer_config({"value_type": event}).serializer
    serializer.serialize("orders", None, event(field=harmless), None)
    with pytest.raises(IllegalArgumentError, match="field"):
        serializer.serialize("orders", None, event(field=changed), None)


@pytest.mark.parametrize(
    ("annotation", "harmless", "unvalidated"),
    [
        (int, 1, None),
        (float | None, 1.0, math.inf),
        (Refund, Refund(cents=1), None),
        (list[str], ["tea"], [None]),
        (list[str] | None, None, ["tea", None]),
        (dict[str, int], {}, {"tea": None}),
        (Annotated[str, pydantic.StringConstraints(to_lower=True)], "tea", "Tea"),
    ],
)
def test_a_default_that_pydantic_has_not_validated_is_refused(annotation: Any, harmless: Any, unvalidated: Any) -> None:
    event = create_model("Event", field=(annotation, unvalidated))
    serializer = producer_config({"value_type": event}).serializer
    serializer.serialize("orders", None, event(field=harmless), None)
    with pytest.raises(IllegalArgumentError, match="field"):
        serializer.serialize("orders", None, event(), None)


@each_library
def test_a_time_in_the_repeated_hour_of_autumn_is_not_taken_for_a_change(make_type: Any) -> None:
    moment = datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=VIENNA)
    event = make_type(datetime)
    assert trip(event(field=moment), event).field.timestamp() == moment.timestamp()


def test_nan_is_sent_if_the_model_can_keep_it() -> None:
    event = model_with(float, ser_json_inf_nan="strings")
    assert math.isnan(trip(event(field=math.nan), event).field)


def test_a_record_that_is_passed_on_loses_the_id_of_its_old_schema() -> None:
    headers = [("__value_schema_id", b"old"), ("__key_schema_id", b"kept")]
    assert write(Line(1), headers=headers, value_type=Line).headers == headers[1:]
    types = {"value_type": {"orders": Line}, "key_type": {"orders": bytes, "mails": str}}
    assert write(Line(1), b"unchanged", headers, **types).headers == headers[1:]


@pytest.mark.parametrize("reader", [read, read_async])
def test_each_topic_can_have_its_own_type(reader: Any) -> None:
    types = {"refunds": Refund | None, "orders": Paid}
    assert reader(write(Paid(cents=1), value_type=types), value_type=types).value == Paid(cents=1)
    for wrong in (Refund(cents=1), None):
        with pytest.raises(ArgumentTypeError):
            write(wrong, value_type=types)
    with pytest.raises(BadRecordError):
        reader(raw_record(None), value_type=types)
    assert reader(raw_record(None), value_type={"refunds": Refund, "orders": Paid | None}).value is None


@pytest.mark.parametrize("content", [b"tea", None])
def test_a_topic_without_a_type_is_the_fault_of_the_program(content: bytes | None) -> None:
    with pytest.raises(KafkaConfigurationError, match="orders"):
        write(content, value_type={"mails": bytes | None})
    with pytest.raises(KafkaConfigurationError, match="orders"):
        read(raw_record(content), value_type={"mails": bytes | None})


def test_two_classes_with_one_name_are_told_apart() -> None:
    with pytest.raises(ArgumentTypeError, match="defined twice"):
        write(model_with(int)(field=1), value_type=model_with(int))
    with pytest.raises(ArgumentTypeError, match=r"shop\.Paid"):
        write(Paid(cents=1), value_type=create_model("Paid", __module__="shop"))


@pytest.mark.parametrize("client", [AsyncProducer, AsyncConsumer])
@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({"value_type": "Paid"}, "not a type"),
        ({"value_type": {"orders": "Paid"}}, "not a type"),
        ({"value_type": {Paid: "orders"}}, "topics to types"),
        ({"value_type": {}}, "topics to types"),
        ({"value_type": Paid | Refund}, "no tag"),
        ({"value_type": Line | dataclass_with(int)}, "more than one dataclass"),
        ({"value_type": dataclass_with(Exception)}, "Exception"),
        ({"value_type": model_with("Missing")}, "Missing"),
        ({"value_type": Duration | Timestamp}, "registry"),
        ({"value_type": Duration | Paid}, "mix"),
        ({"value_type": Paid, "value_schema": "latest"}, "registry"),
        ({"value_type": Paid, "registry": "http://localhost:8081"}, "Registry"),
    ],
)
def test_arguments_that_cannot_work_are_refused(client: Any, arguments: dict[str, Any], reason: str) -> None:
    with pytest.raises(KafkaConfigurationError, match=reason):
        client(**arguments)


def test_a_missing_library_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "msgspec", None)
    with pytest.raises(KafkaConfigurationError, match=r"msgspec.*klamm\[typed\]"):
        AsyncConsumer(value_type=Line)


@pytest.mark.parametrize("generic", [ConsumerRecord, Job, AsyncConsumer, AsyncProducer])
def test_annotations_can_be_evaluated(generic: Any) -> None:
    assert generic[Paid].__args__[0] is Paid
    assert generic[Paid, str].__args__ == (Paid, str)


@pytest.mark.parametrize("price", [Decimal("0.1"), 2**60 + 1, "cheap"])
def test_a_value_that_was_assigned_without_validation_is_refused_after_the_first_record(price: Any) -> None:
    class Offer(BaseModel):
        price: float

    serializer = producer_config({"value_type": Offer}).serializer
    offer = Offer(price=0.1)
    serializer.serialize("offers", None, offer, None)
    offer.price = price
    with pytest.raises(IllegalArgumentError):
        serializer.serialize("offers", None, offer, None)


@pytest.mark.parametrize(
    ("sent", "serializer", "expected"),
    [
        (NOON, lambda at: at.isoformat(timespec="milliseconds"), NOON.replace(microsecond=123000)),
        (NOON.astimezone(VIENNA), lambda at: int(at.timestamp()), NOON.replace(microsecond=0)),
        (NOON.time(), lambda at: at.isoformat("minutes"), NOON.time().replace(microsecond=0)),
        (timedelta(seconds=1.5), lambda span: span.seconds, timedelta(seconds=1)),
        (21.789, lambda degrees: round(degrees, 1), 21.8),
        (Decimal("1.239"), lambda price: f"{price:.2f}", Decimal("1.24")),
    ],
)
def test_a_serializer_may_round(sent: Any, serializer: Any, expected: Any) -> None:
    class Reading(BaseModel):
        annotated: list[written_by(type(sent), serializer) | None]
        decorated: type(sent) = Field(alias="other")

        @pydantic.field_serializer("decorated", when_used="json")
        def rounded(self, value: Any) -> Any:
            return serializer(value)

    assert trip(Reading(annotated=[sent], other=sent), Reading) == Reading(annotated=[expected], other=expected)


@each_library
def test_a_field_of_any_type_is_read_as_plain_data(make_type: Any) -> None:
    event = make_type(dict[str, Any])
    sent = {"id": UUID(int=1), "more": (NOON.date(), Decimal("1.10"), Color.RED, {1}, Line(1))}
    expected = {"id": str(UUID(int=1)), "more": ["2026-01-31", "1.10", "red", [1], {"count": 1}]}
    assert trip(event(field=sent), event).field == expected


@pytest.mark.parametrize(
    ("annotation", "default"),
    [
        (pydantic.HttpUrl, "http://a.b/"),
        (list[pydantic.HttpUrl], ["http://a.b"]),
        (Decimal, "0.10"),
        (Color, "red"),
        (timedelta, 30),
        (set[str], []),
    ],
)
def test_a_default_is_read_as_the_type_of_its_field(annotation: Any, default: Any) -> None:
    event = create_model("Event", field=(annotation, default))
    assert trip(event(), event).field == event(field=default).field


@pytest.mark.parametrize("client", [AsyncProducer, AsyncConsumer])
def test_a_table_of_sqlmodel_is_refused(client: Any) -> None:
    row = model_with(int, table=True)  # SQLModel marks its tables in this way
    for annotation in (row, model_with(list[row])):
        with pytest.raises(KafkaConfigurationError, match="table=True"):
            client(value_type=annotation)
