"""A `Decimal` gets all digits of a JSON number, and no other field changes."""

from dataclasses import make_dataclass
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple

import msgspec
import pydantic
import pytest
from harness.serialization import raw_record, read
from klamm.client import BadRecordError
from pydantic import AliasPath, BaseModel, Field, RootModel, create_model
from typing_extensions import TypedDict

AMOUNT = Decimal("90071992547409.93")


class Paid(BaseModel, strict=True):
    kind: Literal["paid"] = "paid"
    amount: Decimal


class Measured(BaseModel, strict=True):
    kind: Literal["measured"] = "measured"
    amount: float


class Pair(NamedTuple):
    rough: float
    exact: Decimal


class Row(TypedDict):
    amount: Decimal


def value_of(text: str, annotation: Any) -> Any:
    """Reads a record that has `AMOUNT` in place of each #."""
    return read(raw_record(text.replace("#", str(AMOUNT)).encode()), value_type=annotation).value


@pytest.mark.parametrize(
    "kind",
    [
        Paid,
        make_dataclass("Paid", [("amount", Decimal)]),
        pydantic.dataclasses.dataclass(make_dataclass("Paid", [("amount", Decimal)])),
        msgspec.defstruct("Paid", [("amount", Decimal)]),
    ],
)
@pytest.mark.parametrize("number", ["90071992547409.93", "-1.234567890123456789", "1E+400", "1e-400", f"{0.1:.55f}"])
def test_every_kind_of_model_keeps_the_digits(kind: Any, number: str) -> None:
    assert value_of(f'{{"amount": {number}}}', kind).amount == Decimal(number)


@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize(
    ("annotation", "text", "expected"),
    [
        (Decimal | None, "#", AMOUNT),
        (int | Decimal, "#", AMOUNT),
        (str | Decimal, "#", AMOUNT),
        (str | Decimal, '"#"', str(AMOUNT)),
        (Decimal | float, "#", float(AMOUNT)),
        (Annotated[Decimal, Field(le=AMOUNT)], "#", AMOUNT),
        (Any, '{"a":[#]}', {"a": [float(AMOUNT)]}),
        (dict[str, list[Decimal]], '{"a":[1,#]}', {"a": [Decimal(1), AMOUNT]}),
        (tuple[float, Decimal], "[#,#]", (float(AMOUNT), AMOUNT)),
        (Pair, "[#,#]", Pair(float(AMOUNT), AMOUNT)),
        (Row, '{"amount":#}', {"amount": AMOUNT}),
        (RootModel[Decimal], "#", RootModel[Decimal](AMOUNT)),
        (Paid | Measured, '{"kind":"paid","amount":#}', Paid(amount=AMOUNT)),
        (Paid | Measured, '{"kind":"measured","amount":#}', Measured(amount=float(AMOUNT))),
        (Annotated[Paid | Measured, Field(discriminator="kind")], '{"kind":"paid","amount":#}', Paid(amount=AMOUNT)),
    ],
)
def test_only_decimals_change(strict: bool, annotation: Any, text: str, expected: Any) -> None:
    event = create_model("Event", __config__={"strict": strict}, field=(annotation, ...), amount=(Decimal, ...))
    value = value_of(f'{{"field":{text},"amount":#}}', event)
    assert repr(value.field) == repr(expected)
    assert value.amount == AMOUNT


def test_aliases_and_extra_fields_are_followed() -> None:
    class Event(BaseModel, extra="allow"):
        __pydantic_extra__: dict[str, Decimal]
        total: Decimal = Field(alias="sum")

    class Nested(BaseModel):
        first: Decimal = Field(validation_alias=AliasPath("amounts", 0))
        second: float = Field(validation_alias=AliasPath("amounts", 1), strict=True)

    assert value_of('{"sum":#,"tax":#}', Event).model_dump() == {"total": AMOUNT, "tax": AMOUNT}
    assert value_of('{"amounts":[#,#]}', Nested).model_dump() == {"first": AMOUNT, "second": float(AMOUNT)}


@pytest.mark.parametrize("text", ['{"amount":#,"count":"1"}', '{"amount":#,"count":1', '{"amount":[#],"count":1}'])
def test_a_strict_model_stays_strict(text: str) -> None:
    event = create_model("Event", __config__={"strict": True}, amount=(Decimal | str, ...), count=(int, ...))
    with pytest.raises(BadRecordError):
        value_of(text, event)
