"""The one form that every kind of serializer and deserializer is given, whatever its own signature is."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Literal

from ...proto.errors import KafkaConfigurationError

type Part = Literal["key", "value"]
type Direction = Literal["serialize", "deserialize"]
type HeaderList = list[tuple[str, bytes | None]]


@dataclass(frozen=True, slots=True)
class Conversion:
    """Converts the keys or the values of records, either to bytes or from them.

    Both functions take the content, the topic and the headers. A serializer may change the headers.
    """

    convert: Callable[[Any, str, HeaderList], Any]
    convert_async: Callable[[Any, str, HeaderList], Awaitable[Any]] | None = None
    """Replaces `convert` on an event loop."""
    needs_event_loop: bool = False
    """True if only `convert_async` works."""
    allows_none: bool = True
    """If False, a consumer takes a record without this part for a bad one."""
    caches_schema_ids: bool = False
    """True if it asks a registry for the id of a schema only once."""
    replaces_schema: bool = False
    """True if a serializer chooses the schema, so that a header which names another one would be wrong."""
    choose: Callable[[str], Conversion] | None = None
    """Returns the conversion of a topic, if each has its own."""

    def for_topic(self, topic: str) -> Conversion:
        """Returns the conversion whose `allows_none` and `replaces_schema` apply to a topic.

        :raises KafkaConfigurationError: the topic has no type
        """
        return self if self.choose is None else self.choose(topic)

    async def on_event_loop(self, content: Any, topic: str, headers: HeaderList) -> Any:
        """Converts with the function that suits an event loop."""
        if self.convert_async is None:
            return self.convert(content, topic, headers)
        return await self.convert_async(content, topic, headers)


class RecordConversion:
    """What the serializer and the deserializer of whole records share. None leaves a part as it is."""

    def __init__(self, for_key: Conversion | None, for_value: Conversion | None) -> None:
        self._for_key = for_key
        self._for_value = for_value
        self._conversions = [conversion for conversion in (for_key, for_value) if conversion is not None]
        self.is_async = any(conversion.convert_async is not None for conversion in self._conversions)
        """True if a client for asyncio must use the method that is awaited."""


def refuse_async(conversion: RecordConversion | None, client: str) -> None:
    """Checks that a blocking client can use its serializers or deserializers.

    :raises KafkaConfigurationError: one of them must be awaited
    """
    if conversion is not None and any(part.needs_event_loop for part in conversion._conversions):
        raise KafkaConfigurationError(
            f"an async serializer or deserializer needs an Async{client}; give a {client} one that is not async"
        )
