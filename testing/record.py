"""A record as a test reads it, and how the values that a test seeds become bytes. Pure."""

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, NamedTuple, override

from ..schemas.wire_format import unframe
from .python_values import is_message, is_model, plain

type Headers = Mapping[str, Any] | Iterable[tuple[str, Any]]
type Timestamp = int | datetime
type Encode = Callable[[Any], bytes]
type Decode = Callable[[Record, Literal["key", "value"]], Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """A record of a topic.

    Example:

        def test_a_record_has_its_key_and_value(klamm):
            [record] = klamm.topic("invoices").seed([{"id": 1}], key="ann")
            assert (record.key, record.json) == (b"ann", {"id": 1})
    """

    topic: str
    partition: int
    offset: int
    key: bytes | None
    value: bytes | None
    """None for a tombstone."""
    header_list: tuple[tuple[str, bytes | None], ...] = field(default=())
    """All headers in their order. A name may occur several times."""
    timestamp: int = 0
    """Milliseconds since 1970."""
    _decode: Decode | None = field(default=None, compare=False)

    @property
    def headers(self) -> dict[str, bytes | None]:
        """The last value of each header."""
        return dict(self.header_list)

    @property
    def text(self) -> str:
        """The value as UTF-8.

        :raises ValueError: it is not, or the record is a tombstone
        """
        if self.value is None:
            raise ValueError(f"{self!r} is a tombstone and has no text; check `record.value is None` first")
        try:
            return self.value.decode()
        except UnicodeDecodeError:
            raise ValueError(f"the value of {self!r} is not UTF-8{self._schema_hint()}") from None

    @property
    def json(self) -> Any:
        """The value as JSON; None for a tombstone.

        :raises ValueError: it is not JSON
        """
        try:
            return None if self.value is None else json.loads(self.value)
        except ValueError as error:
            raise ValueError(f"the value of {self!r} is not JSON{self._schema_hint() or f': {error}'}") from None

    def _schema_hint(self) -> str:
        has_schema = unframe(self.value, self.header_list, "value") is not None
        return "; it names a schema of a registry, so read it with `.decoded`" if has_schema else ""

    @property
    def decoded(self) -> Any:
        """The value of a record that names its schema, with datetime, Decimal, UUID and bytes where the schema has
        them (docs/testing/schemas.md); None for a tombstone.

        :raises ValueError: it names no schema of the kit's registry, or does not fit it
        """
        __tracebackhide__ = True
        return None if self.value is None else self._decoded("value")

    @property
    def decoded_key(self) -> Any:
        """Like `decoded`, for the key."""
        __tracebackhide__ = True
        return None if self.key is None else self._decoded("key")

    def _decoded(self, part: Literal["key", "value"]) -> Any:
        __tracebackhide__ = True
        if self._decode is None:
            raise ValueError(f"{self!r} does not come from a topic of the kit, so it has no schema registry")
        return self._decode(self, part)

    @override
    def __repr__(self) -> str:
        key = "" if self.key is None else f" key={_short(self.key)}"
        return f"<Record {self.topic}-{self.partition}@{self.offset}{key} value={_short(self.value)}>"


class Seed(NamedTuple):
    """A record that is not written yet. If the partition is None, the kit chooses one; if the timestamp is None, it is
    the present time.
    """

    value: bytes | None
    key: bytes | None
    headers: list[tuple[str, bytes | None]]
    partition: int | None
    timestamp: int | None


def seeds(
    values: Iterable[Any],
    *,
    key: Any,
    headers: Any,
    partition: Any,
    timestamp: Any,
    encode: Encode | None = None,
    encode_key: Encode | None = None,
) -> list[Seed]:
    """Returns the records to write for these values. The arguments are those of `Topic.seed`.

    :raises TypeError: one of them cannot be used
    """
    if isinstance(values, str | bytes | bytearray | Mapping) or is_model(values) or not isinstance(values, Iterable):
        raise TypeError(f"seed takes a list of values; for one record, write seed([{_short(values)}])")
    if isinstance(key, list | tuple | range):
        raise TypeError("key is one for all records, or a function that gets the value, such as `lambda v: v['id']`")
    if not callable(headers):
        headers = _header_list(headers)
    return [
        Seed(
            to_bytes(value, encode),
            to_bytes(_of(key, value), encode_key),
            _header_list(_of(headers, value)),
            _of(partition, value),
            _milliseconds(_of(timestamp, value)),
        )
        for value in values
    ]


def to_bytes(content: Any, encode: Encode | None = None) -> bytes | None:
    """Encodes a value for a record.

    Bytes and None stay as they are. Without `encode`, a Protobuf message is serialized, text becomes UTF-8, and
    everything else JSON. A single UUID, Decimal or time counts as text.
    """
    if content is None:
        return None
    if isinstance(content, bytes | bytearray | memoryview):
        return bytes(content)
    if encode is not None:
        return encode(content)
    if is_message(content):
        return bytes(content.SerializeToString())
    content = plain(content, as_json=True)
    if isinstance(content, str):
        return content.encode()
    try:
        return json.dumps(content).encode()
    except TypeError as error:
        raise TypeError(f"{_short(content)} is not bytes, text or JSON ({error}); serialize it first") from None


def _of(given: Callable[[Any], Any] | Any, value: Any) -> Any:
    return given(value) if callable(given) else given


def _header_list(headers: Headers | None) -> list[tuple[str, bytes | None]]:
    pairs = headers.items() if isinstance(headers, Mapping) else headers or ()
    return [(name, to_bytes(value)) for name, value in pairs]


def _milliseconds(timestamp: Timestamp | None) -> int | None:
    if timestamp is None or isinstance(timestamp, int):
        return timestamp
    if isinstance(timestamp, datetime):
        return round(timestamp.timestamp() * 1000)
    raise TypeError(f"timestamp must be a datetime, or whole milliseconds since 1970, but is {timestamp!r}")


def _short(content: object) -> str:
    text = repr(content)
    return text if len(text) <= 80 else f"{text[:77]}..."
