"""What the SDK needs from the library of a type, and the check that a value survives being written."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, NewType, Union, get_args, get_origin

from typing_extensions import is_typeddict

from .comparison import Position, changes
from .places import Place


class Model(ABC):
    """A user's type, with the functions that write and read it without a schema registry."""

    encode: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]

    def __init__(self, annotation: Any) -> None:
        self.classes = classes_of(annotation)
        """A value that is not None is an instance of one of these."""
        self.allows_none = any(member in (NoneType, Any) for member in _members(annotation))
        self.name = " | ".join(member.__name__ for member in self.classes)
        self.places = [Place(self.name)]
        """What each part of a value can hold. The first place is that of the whole value."""

    def check_json(self) -> None:  # most types have nothing to check
        """Refuses a type that needs its records to name their classes, which JSON does not do.

        :raises TypeError: a union has no tag
        """

    def check_writable(self, *, with_json_schema: bool = False) -> None:  # most types have nothing to check
        """Refuses a type whose values would not be read back as they were.

        :param with_json_schema: also refuse one whose records would not match its own JSON Schema
        :raises TypeError: names the field
        """

    def may_change_values(self) -> bool:
        """Returns False if the type itself is known to write all of a value, and to read it as it was written."""
        return True

    def checked_encoder(self) -> Callable[[Any], bytes]:
        """Returns an `encode` that reads each result back, and refuses a value that has changed."""
        encode = self.encode
        decode = self.decode

        def round_trip(value: Any) -> Any:
            return decode(encode(value))

        def checked_encode(value: Any) -> bytes:
            data = encode(value)
            self.check_unchanged(value, decode(data), round_trip)
            return data

        return checked_encode

    def check_unchanged(self, sent: Any, read: Any, round_trip: Callable[[Any], Any]) -> None:
        """Compares a value with what a consumer would get.

        :param round_trip: writes another value, and reads it back
        :raises ValueError: they differ; the message names the field
        """
        if sent == read:
            return
        start = Position(type(sent).__name__, self.places[0])
        differences = list(changes(sent, read, start))
        refused = [change for change in differences if not change.may_be_rounding]
        if differences and not refused:
            # A serializer that rounds leaves a rounded value alone. One that turns euros into cents does not.
            refused = list(changes(read, round_trip(read), start))
        if refused:
            raise ValueError(refused[0].description)


class DataModel(Model):
    """A type that can also be written as JSON or Avro, which all but Protobuf messages can."""

    from_json: Callable[[bytes], Any]

    def checked_json_encoder(self) -> Callable[[Any], bytes]:
        """Returns an encoder as `checked_encoder` does, for a record that must be JSON."""
        self.check_json()
        return self.checked_encoder()

    @abstractmethod
    def json_schema(self) -> dict[str, Any]:
        """Returns the JSON Schema that the library derives from the type."""

    @abstractmethod
    def to_python(self, value: Any) -> Any:
        """Returns the value as dicts and lists, in which bytes, times, Decimals and UUIDs keep their classes."""

    @abstractmethod
    def from_python(self, content: Any) -> Any:
        """Validates such dicts and lists, and returns the value."""


def classes_of(annotation: Any) -> tuple[type, ...]:
    """Returns the classes that the values of a type can have, apart from None.

    :raises TypeError: it is not a type
    """
    return tuple(dict.fromkeys(_class_of(member) for member in _members(annotation) if member is not NoneType))


def without_none(annotation: Any) -> Any:
    """Returns `Order` for `Order | None`. None is a missing key or value, so it is no part of the schema."""
    arguments = get_args(annotation)
    if get_origin(annotation) in (Union, UnionType):
        return Union[tuple(member for member in arguments if member is not NoneType)]  # noqa: UP007
    return annotation


def _members(annotation: Any) -> list[Any]:
    origin = get_origin(annotation)
    if origin in (Union, UnionType):
        return [member for argument in get_args(annotation) for member in _members(argument)]
    if origin is Annotated:
        return _members(get_args(annotation)[0])
    if origin is Literal:
        return [type(value) for value in get_args(annotation)]
    if isinstance(annotation, NewType):
        return _members(annotation.__supertype__)
    if hasattr(annotation, "__value__"):  # from a `type` statement
        return _members(annotation.__value__)
    return [annotation]


def _class_of(member: Any) -> type:
    if member is Any:
        return object
    origin = get_origin(member) or member
    if not isinstance(origin, type):
        raise TypeError("it is not a type; pass a class such as a pydantic model or a dataclass")
    if is_typeddict(origin):
        return dict
    # In pydantic, `Page[Order]` is a subclass of `Page`, and `Page(...)` is not an instance of it.
    return getattr(origin, "__pydantic_generic_metadata__", {}).get("origin") or origin
