"""The record that consumers return. Pure."""

from collections.abc import Iterator
from typing import Any, ClassVar, Final, Generic, TypeVar, override  # noqa: TID251

# The value comes first, so that `ConsumerRecord[Order]` is enough where the key has no type.
V_co = TypeVar("V_co", default=Any, covariant=True)
K_co = TypeVar("K_co", default=Any, covariant=True)

_FIELDS: Final = (
    *("topic", "partition", "leader_epoch", "offset", "timestamp", "timestamp_type", "key", "value", "headers"),
    *("checksum", "serialized_key_size", "serialized_value_size", "serialized_header_size"),
)


class ConsumerRecord(Generic[V_co, K_co]):
    """A record, as a consumer returns it. It has kafka-python's fields, and can be used like its named tuple.

    In annotations, `ConsumerRecord[Order]` has an `Order` as its value, and `ConsumerRecord[Order, str]` also a `str`
    as its key.

    Example:

        from klamm.client import Consumer

        with Consumer("orders", group_id="audit") as consumer:
            record = next(consumer)
            print(record.topic, record.partition, record.offset, record.timestamp)
            print(record.key, record.value, dict(record.headers))
    """

    _fields: ClassVar[tuple[str, ...]] = _FIELDS

    def __init__(
        self,
        topic: str,
        partition: int,
        leader_epoch: int | None,
        offset: int,
        timestamp: int,
        timestamp_type: int,
        key: K_co,
        value: V_co,
        headers: list[tuple[str, bytes | None]] | None,
        checksum: None,
        serialized_key_size: int,
        serialized_value_size: int,
        serialized_header_size: int,
    ) -> None:
        """Creates a record, for example to test a handler. Each parameter becomes the attribute with its name.

        :param topic: the name of the topic
        :param partition: the number of the partition, from 0
        :param leader_epoch: the leader epoch of the record's batch, or None if it is unknown
        :param offset: the position of the record in its partition
        :param timestamp: the time of the record, in milliseconds since 1970
        :param timestamp_type: 0 if the producer has set the time (CreateTime), 1 if the broker has (LogAppendTime), and
            -1 if that is unknown
        :param key: bytes or None, or the result of `key_type` or `key_deserializer`
        :param value: bytes or None, or the result of `value_type` or `value_deserializer`
        :param headers: a list of (name, value) tuples, in which a name can occur several times. None becomes an empty
            list.
        :param checksum: always None
        :param serialized_key_size: the size of the key in bytes, or -1 if there is no key
        :param serialized_value_size: the size of the value in bytes, or -1 if there is no value
        :param serialized_header_size: the bytes of all names and values of the headers, or -1 if there are none
        """
        self.topic: Final = topic
        self.partition: Final = partition
        self.leader_epoch: Final = leader_epoch
        self.offset: Final = offset
        self.timestamp: Final = timestamp
        self.timestamp_type: Final = timestamp_type
        self.key: Final = key
        self.value: Final = value
        self.headers: Final[list[tuple[str, bytes | None]]] = [] if headers is None else headers
        self.checksum: Final = checksum
        self.serialized_key_size: Final = serialized_key_size
        self.serialized_value_size: Final = serialized_value_size
        self.serialized_header_size: Final = serialized_header_size

    def _values(self) -> tuple[Any, ...]:
        place = self.topic, self.partition, self.leader_epoch, self.offset, self.timestamp, self.timestamp_type
        sizes = self.serialized_key_size, self.serialized_value_size, self.serialized_header_size
        return (*place, self.key, self.value, self.headers, self.checksum, *sizes)

    def _asdict(self) -> dict[str, Any]:
        return dict(zip(_FIELDS, self._values(), strict=True))

    def _replace(self, **changes: Any) -> ConsumerRecord:
        return ConsumerRecord(**(self._asdict() | changes))

    def _with(self, key: Any, value: Any) -> ConsumerRecord:
        """Returns a copy with another key and value. Deserializers use it because it is faster than `_replace`."""
        return ConsumerRecord(
            self.topic, self.partition, self.leader_epoch, self.offset, self.timestamp, self.timestamp_type, key, value,
            self.headers, None, self.serialized_key_size, self.serialized_value_size, self.serialized_header_size,
        )  # fmt: skip

    def _copy(self) -> ConsumerRecord:
        """Returns a copy with its own list of headers."""
        return self._replace(headers=self.headers.copy())

    def __iter__(self) -> Iterator[Any]:
        return iter(self._values())

    def __len__(self) -> int:
        return len(_FIELDS)

    def __getitem__(self, index: int | slice) -> Any:
        return self._values()[index]

    @override
    def __eq__(self, other: object) -> bool:
        return bool(self._values() == _as_tuple(other))

    def __lt__(self, other: Any) -> bool:
        return bool(self._values() < _as_tuple(other))

    def __le__(self, other: Any) -> bool:
        return bool(self._values() <= _as_tuple(other))

    def __gt__(self, other: Any) -> bool:
        return bool(self._values() > _as_tuple(other))

    def __ge__(self, other: Any) -> bool:
        return bool(self._values() >= _as_tuple(other))

    @override
    def __reduce__(self) -> tuple[Any, ...]:
        return ConsumerRecord, self._values()

    @override
    def __repr__(self) -> str:
        return f"ConsumerRecord({', '.join(f'{name}={value!r}' for name, value in self._asdict().items())})"


def headers_size(headers: list[tuple[str, bytes | None]]) -> int:
    """Returns the number of bytes in the names and values of these headers."""
    size = 0
    for name, content in headers:
        size += len(name.encode()) + len(content or b"")
    return size


def _as_tuple(other: Any) -> Any:
    return other._values() if isinstance(other, ConsumerRecord) else other


class RetryRecord(ConsumerRecord):
    """The retry of a queue's job. Only a consumer with `WITH_RETRIES` returns these."""

    __slots__ = ()

    @override
    def _replace(self, **changes: Any) -> RetryRecord:
        return RetryRecord(*super()._replace(**changes))
