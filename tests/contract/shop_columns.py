"""The columns of the tables that test_debezium.py captures: their types, random values, and expected Python values.

The expected values come from PostgreSQL's own text, so they share no code with the decoding of Debezium's records.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from random import Random
from typing import Any, Final
from uuid import UUID

INFINITIES: Final = ("'infinity'", "'-infinity'")
LARGE_COUNT: Final = 600
"""This many repetitions of four bytes exceed 2 kB, from which PostgreSQL stores a value outside its row (TOAST)."""

_INTERVAL_SECONDS: Final = (
    "extract(epoch from {0} - date_trunc('month', {0})) "
    "+ (extract(year from {0}) * 12 + extract(month from {0})) * 30.4375 * 86400"
)
"""A month has 30.4375 days for Debezium, and 30 for PostgreSQL."""


@dataclass(frozen=True)
class Column:
    """A column of a table in PostgreSQL."""

    name: str
    definition: str
    random_sql: Callable[[Random], str]
    """Returns an expression for a random value."""
    parse: Callable[[str], Any]
    """Turns the text of `selected` into the value that a reader must get."""
    selected: str = "{0}"
    """The expression that reads the column, whose name replaces `{0}`."""
    special_values: tuple[str, ...] = ()
    """Expressions for the values that every run must have."""


@dataclass(frozen=True)
class Repetition:
    """Random values of any size. The template repeats `{number}`, which has four digits, `{count}` times."""

    template: str

    def __call__(self, chance: Random) -> str:
        return self.sql(chance, count=chance.choice([0, 1, 3, LARGE_COUNT]))

    def sql(self, chance: Random, count: int) -> str:
        """Returns an expression for a random value with this many repetitions."""
        return self.template.format(number=chance.randrange(1000, 10_000), count=count)


def _one_of(*expressions: str) -> Callable[[Random], str]:
    return lambda chance: chance.choice(expressions)


def _number(digits: int, scale: int = 0) -> Callable[[Random], str]:
    def random_sql(chance: Random) -> str:
        unscaled = chance.randrange(1 - 10**digits, 10**digits)
        return f"'{Decimal(f'{unscaled}e{-scale}'):f}'"

    return random_sql


def _bare_numeric(chance: Random) -> str:
    return _number(digits=chance.randint(1, 45), scale=chance.randint(-3, 20))(chance)


def _real(chance: Random) -> str:
    return str(chance.randrange(-1000, 1000) / 8)  # exact in 32 bits


def _datetime(chance: Random) -> datetime:
    """Returns a time between 1906 and 2033."""
    return datetime(1970, 1, 1) + timedelta(microseconds=chance.randrange(-2 * 10**15, 2 * 10**15))


def _date(chance: Random) -> str:
    return f"'{_datetime(chance).date()}'"


def _time(chance: Random) -> str:
    return f"'{_datetime(chance).time()}'"


def _timestamp(chance: Random) -> str:
    return f"'{_datetime(chance)}'"


def _zoned_timestamp(chance: Random) -> str:
    return f"'{_datetime(chance)}{chance.randint(-11, 11):+03}'"


def _interval(chance: Random) -> str:
    # Debezium computes with a double, and loses a microsecond of many other fractions.
    seconds = chance.randrange(64 * 86_400) / 64
    return f"'{chance.randrange(30)} months {chance.randrange(40)} days {seconds} seconds'"


def _uuid(chance: Random) -> str:
    return f"'{UUID(int=chance.getrandbits(128))}'"


def _bits(chance: Random) -> str:
    return f"B'{chance.getrandbits(12):012b}'"


def _parse_date(text: str) -> date:
    limits = {"infinity": date.max, "-infinity": date.min}
    return limits.get(text) or date.fromisoformat(text)


def _parse_time(text: str) -> time:
    return time.max if text == "24:00:00" else time.fromisoformat(text)


def _parse_timestamp(text: str) -> datetime:
    limits = {"infinity": datetime.max, "-infinity": datetime.min}
    return limits.get(text) or datetime.fromisoformat(text)


def _parse_timestamp_ms(text: str) -> datetime:
    timestamp = _parse_timestamp(text)
    return timestamp.replace(microsecond=timestamp.microsecond // 1000 * 1000)


def _parse_zoned_timestamp(text: str) -> datetime:
    return _parse_timestamp(text).replace(tzinfo=UTC)


def _parse_seconds(text: str) -> timedelta:
    return timedelta(microseconds=int(Decimal(text) * 10**6))


def _parse_bits(text: str) -> bytes:
    return int(text, 2).to_bytes(2, "little").rstrip(b"\0")  # Debezium sends only the bytes up to the highest 1


def _parse_bytes(text: str) -> bytes:
    return bytes.fromhex(text.removeprefix("\\x"))


INTEGER_KEY: Final = (Column("id", "integer", _number(9), int),)
COMPOSITE_KEY: Final = (
    Column("region", "text", _one_of("'north'", "'Süd \"2\"'"), str),
    Column("customer", "uuid", _uuid, str),
    Column("booked_on", "date", _date, _parse_date),
    Column("rate", "numeric(6, 2)", _number(6, scale=2), Decimal),
)

PRICE: Final = Column("price", "numeric(10, 2)", _number(10, scale=2), Decimal)
WIDER_PRICE: Final = Column("price", "numeric(12, 4)", _number(12, scale=4), Decimal)
BARE_NUMERIC: Final = Column(
    "weight",
    "numeric",
    _bare_numeric,
    str,
    selected="trim_scale({0})",  # Debezium drops the zeros at the end of a fraction
    special_values=("0.00000001", "1e30", "1.500", "0"),
)
MONEY: Final = Column("fee", "money", _number(8, scale=2), Decimal, selected="{0}::numeric")
DECIMAL_COLUMNS: Final = (PRICE, BARE_NUMERIC, MONEY)
WITH_DEFAULT: Final = Column(
    "status", "text default 'new'", _one_of("default", "'paid'"), str, special_values=("null",)
)

ORDINARY_COLUMNS: Final = (
    Column("quantity", "smallint", _number(4), int),
    Column("views", "bigint", _number(18), int),
    Column("is_gift", "boolean", _one_of("true", "false"), json.loads),
    Column("label", "text", _one_of("''", "'tea'", "'null'", "'17'", "E'\"Käse\"\\n☕'"), str),
    Column("share", "real", _real, float),
    PRICE,
    BARE_NUMERIC,
    MONEY,
    WITH_DEFAULT,
    Column("ordered_on", "date", _date, _parse_date),
    Column("opens_at", "time", _time, _parse_time),
    Column("created_at", "timestamp(6)", _timestamp, _parse_timestamp),
    Column("lead_time", "interval", _interval, _parse_seconds, selected=_INTERVAL_SECONDS),
    Column("token", "uuid", _uuid, str),
    Column("size", "size", _one_of("'small'", "'large'"), str),
    Column("flags", "bit(12)", _bits, _parse_bits, special_values=("B'000000000000'", "B'000000000001'")),
)

SPECIAL_COLUMNS: Final = (
    Column("ratio", "double precision", _number(15, scale=7), float, special_values=("'NaN'", *INFINITIES)),
    Column("expires_on", "date", _date, _parse_date, special_values=INFINITIES),
    Column("closes_at", "time", _time, _parse_time, special_values=("'24:00'", "'00:00'")),
    Column("valid_until", "timestamp(6)", _timestamp, _parse_timestamp, special_values=INFINITIES),
    Column("valid_until_ms", "timestamp(3)", _timestamp, _parse_timestamp_ms, special_values=INFINITIES),
    Column(
        "paid_at",
        "timestamptz",
        _zoned_timestamp,
        _parse_zoned_timestamp,
        selected="{0} at time zone 'UTC'",
        special_values=INFINITIES,
    ),
)
"""Only a schema tells what the special values of these columns mean."""

LARGE_COLUMNS: Final = (
    Column("body", "text", Repetition("repeat('{number}', {count})"), str),
    Column("document", "jsonb", Repetition("jsonb_build_object('text', repeat('{number}', {count}))"), str),
    Column("picture", "bytea", Repetition("decode(repeat('00ff{number}', {count}), 'hex')"), _parse_bytes),
    Column("tags", "text[]", Repetition("array_fill('t{number}'::text, array[{count}])"), json.loads, "to_json({0})"),
    Column("counts", "integer[]", Repetition("array_fill({number}, array[{count}])"), json.loads, "to_json({0})"),
)

VALUE_COLUMNS: Final = (*ORDINARY_COLUMNS, *SPECIAL_COLUMNS, *LARGE_COLUMNS)
