"""What the names of the types of Kafka Connect and Debezium mean. Tables read whole columns by the same facts. Pure.

Sources: the package `org.apache.kafka.connect.data`, and "Data type mappings" of Debezium's connector for PostgreSQL.
"""

from collections.abc import Callable, Iterable
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final, Literal, NamedTuple

from .places import Place

DECIMAL: Final = "org.apache.kafka.connect.data.Decimal"
VARIABLE_SCALE_DECIMAL: Final = "io.debezium.data.VariableScaleDecimal"
ZONED_TIMESTAMP: Final = "io.debezium.time.ZonedTimestamp"
POSTGRESQL_DAYS: Final = (-2_440_588, 2_145_042_905)
"""Its first and last date. Debezium sends infinity as a day beyond them."""
FINITE_TIMESTAMPS: Final = (-92 * 10**17, 92 * 10**17)
"""Debezium sends infinity as a number near the ends of 64 bits, whatever the unit."""

_EPOCH: Final = datetime(1970, 1, 1)
_NANOSECONDS_IN: Final = {"day": 86_400 * 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
_TIME_CLASSES: Final = {date, time, datetime, timedelta}
_NUMBER_CLASSES: Final = {Decimal, float, int, str}


class Counted(NamedTuple):
    """A type whose values are a number of days, or of some unit of time."""

    kind: Literal["date", "time", "timestamp", "local-timestamp", "duration"]
    unit: Literal["day", "ms", "us", "ns"]

    @property
    def has_infinity(self) -> bool:
        """In nanoseconds, the numbers that stand for infinity in other units are real times."""
        return self.kind not in ("time", "duration") and self.unit != "ns"

    def value_of(self, count: int) -> date | time | timedelta:
        """Returns the value, truncated to microseconds. Infinity becomes the first or last value that Python has.

        :raises ValueError, OverflowError: Python has no such value
        """
        if self.kind == "time":
            return self._time_of(count)
        if self.kind == "duration":
            return self._duration_of(count)
        lowest, highest = POSTGRESQL_DAYS if self.kind == "date" else FINITE_TIMESTAMPS
        if self.has_infinity and not lowest <= count <= highest:
            count = self._count_in((datetime.min if count < 0 else datetime.max) - _EPOCH)
        moment = _EPOCH + self._duration_of(count)
        if self.kind == "date":
            return moment.date()
        return moment.replace(tzinfo=UTC) if self.kind == "timestamp" else moment

    def count_of(self, value: Any) -> Any:
        """Returns the number for a value, truncated to the unit. A value of another class is returned as it is."""
        match self.kind, value:
            case "timestamp" | "local-timestamp", datetime():
                return self._count_in(value - _EPOCH.replace(tzinfo=UTC if value.tzinfo else None))
            case "date", date():
                return value.toordinal() - _EPOCH.toordinal()
            case "time", time():
                return self._count_in(datetime.combine(_EPOCH, value, tzinfo=None) - _EPOCH)
            case "duration", timedelta():
                return self._count_in(value)
        return value

    def _time_of(self, count: int) -> time:
        midnight = self._count_in(timedelta(days=1))
        if not 0 <= count <= midnight:
            raise ValueError("it is not a time of day")
        return (_EPOCH + self._duration_of(min(count, midnight - 1))).time()  # PostgreSQL has 24:00

    def _duration_of(self, count: int) -> timedelta:
        return timedelta(microseconds=count * _NANOSECONDS_IN[self.unit] // 1000)

    def _count_in(self, duration: timedelta) -> int:
        return duration // timedelta(microseconds=1) * 1000 // _NANOSECONDS_IN[self.unit]


COUNTED: Final = {
    "org.apache.kafka.connect.data.Date": Counted("date", "day"),
    "org.apache.kafka.connect.data.Time": Counted("time", "ms"),
    "org.apache.kafka.connect.data.Timestamp": Counted("timestamp", "ms"),
    "io.debezium.time.Date": Counted("date", "day"),
    "io.debezium.time.Time": Counted("time", "ms"),
    "io.debezium.time.MicroTime": Counted("time", "us"),
    "io.debezium.time.NanoTime": Counted("time", "ns"),
    "io.debezium.time.Timestamp": Counted("local-timestamp", "ms"),
    "io.debezium.time.MicroTimestamp": Counted("local-timestamp", "us"),
    "io.debezium.time.NanoTimestamp": Counted("local-timestamp", "ns"),
    "io.debezium.time.MicroDuration": Counted("duration", "us"),
    "io.debezium.time.NanoDuration": Counted("duration", "ns"),
}


def wants_time(places: Iterable[Place]) -> bool:
    """Returns True if a field has one of the classes of `datetime`. A field such as an `int` gets what was sent."""
    return any(place.scalars & _TIME_CLASSES for place in places)


def conversion_for(name: Any, parameters: Any, places: list[Place]) -> Callable[[Any], Any] | None:
    """Returns the function that converts values of the named type for a field, or None if they stay as they are."""
    if not isinstance(name, str):
        return None
    if name in COUNTED and wants_time(places):
        return COUNTED[name].value_of
    if name == ZONED_TIMESTAMP and wants_time(places):
        return _zoned_timestamp
    if not any(place.scalars & _NUMBER_CLASSES for place in places):
        return None
    if name == DECIMAL:
        return lambda unscaled: _decimal(unscaled, int(parameters["scale"]))
    if name == VARIABLE_SCALE_DECIMAL:
        return lambda number: _decimal(number["value"], number["scale"])
    return None


def converted(convert: Callable[[Any], Any], value: Any, path: str) -> Any:
    """Applies such a function.

    :raises ValueError: the value is not valid; the message names the field
    """
    try:
        return convert(value)
    except (ValueError, ArithmeticError, TypeError, KeyError) as error:
        raise ValueError(f"{path} is not a valid value of its type, or Python has no such value") from error


def _zoned_timestamp(text: str) -> datetime:
    # Applications write the last or the first day for "no limit", and their zone moves it out of Python's years.
    if text.startswith(("infinity", "+")):
        return datetime.max.replace(tzinfo=UTC)
    if text.startswith(("-infinity", "0000-12-31")):
        return datetime.min.replace(tzinfo=UTC)
    return datetime.fromisoformat(text)


def _decimal(unscaled: bytes, scale: int) -> Decimal:
    sign, digits, _ = Decimal(int.from_bytes(unscaled, signed=True)).as_tuple()
    return Decimal((sign, digits, -scale))  # `scaleb` would round to 28 digits
