"""The conversions for `key_type` and `value_type`: the rules that hold with a schema registry and without one."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from ...proto.errors import ArgumentTypeError, IllegalArgumentError, KafkaConfigurationError
from .conversion import Conversion, HeaderList, Part
from .lookups import Lookups
from .models.connect_envelope import plain_decoder
from .models.model import Model
from .models.text_model import TextModel
from .registry import SchemaRegistry, SchemaSource
from .rule_watch import RuleWatch


def typed_writing(model: Model, part: Part, registry: SchemaRegistry | None, schema: SchemaSource | None) -> Conversion:
    """Returns the conversion of a producer.

    :raises TypeError: the type cannot be written without a loss
    """
    model.check_writable()
    is_encoded = model.classes != (bytes,)
    if registry is None:
        writer = _Writer(model, part, lambda _topic: model.checked_encoder())
        return Conversion(writer.write, replaces_schema=is_encoded)
    rules = RuleWatch(registry.rule_check(part))
    if isinstance(model, TextModel) and schema is None:
        writer = _Writer(model, part, registry.text_writer(model, part), rules)
        return Conversion(writer.write, writer.write_async, replaces_schema=is_encoded)
    writer = _Writer(model, part, registry.writer(model, part, schema), rules)
    return Conversion(writer.write, writer.write_async, caches_schema_ids=True, replaces_schema=True)


def typed_reading(model: Model, part: Part, registry: SchemaRegistry | None, schema: SchemaSource | None) -> Conversion:
    """Returns the conversion of a consumer."""
    if registry is not None and (model.classes != (bytes,) or schema is not None):
        return replace(registry.reader(model, part, schema), allows_none=model.allows_none)
    decode = plain_decoder(model)

    def read(content: bytes, _topic: str, _headers: HeaderList) -> Any:
        try:
            return decode(content)
        except Exception as error:
            if content.startswith(b"\0"):
                raise ValueError("it seems to name a schema; give the consumer a `registry`") from error
            raise

    return Conversion(read, allows_none=model.allows_none)


def by_topic(conversions: Mapping[str, Conversion], part: Part) -> Conversion:
    """Returns a conversion that passes each record on to the one for its topic."""

    def choose(topic: str) -> Conversion:
        if topic not in conversions:
            raise KafkaConfigurationError(f"{part}_type has no type for the topic {topic!r}; add it to the dict")
        return conversions[topic]

    def convert(content: Any, topic: str, headers: HeaderList) -> Any:
        return choose(topic).convert(content, topic, headers)

    async def convert_async(content: Any, topic: str, headers: HeaderList) -> Any:
        return await choose(topic).on_event_loop(content, topic, headers)

    is_async = any(conversion.convert_async for conversion in conversions.values())
    caches_schema_ids = any(conversion.caches_schema_ids for conversion in conversions.values())
    return Conversion(convert, convert_async if is_async else None, caches_schema_ids=caches_schema_ids, choose=choose)


class _Writer:
    def __init__(
        self,
        model: Model,
        part: Part,
        encoder_for_topic: Callable[[str], Callable[[Any], bytes]],
        rules: RuleWatch | None = None,
    ) -> None:
        self._model = model
        self._part = part
        self._encoders = Lookups(partial(_find_encoder, encoder_for_topic, rules))
        self._rules = rules

    def write(self, content: Any, topic: str, _headers: HeaderList, may_block: bool = True) -> bytes | None:
        model = self._model
        if content is None and model.allows_none:
            return None
        if not isinstance(content, model.classes):
            raise self._wrong_class(content)
        encode = self._encoders[topic]
        rules = self._rules
        if rules is not None and not rules.is_allowed(topic):
            if may_block:
                rules.wait(topic)
            rules.check(topic)
        try:
            return encode(content)
        except Exception as error:  # each library has its own errors, and a user's validator can raise anything
            raise IllegalArgumentError(f"the {self._part} cannot be written as {model.name}: {error}") from error

    async def write_async(self, content: Any, topic: str, headers: HeaderList) -> bytes | None:
        await self._encoders.in_thread(topic)  # a tombstone waits too, or it would overtake the records before it
        if self._rules is not None:
            await self._rules.wait_async(topic)
        return self.write(content, topic, headers, may_block=False)

    def _wrong_class(self, content: Any) -> ArgumentTypeError:
        name = self._model.name
        if content is None:
            return ArgumentTypeError(f"the {self._part} is missing; to allow that, use {self._part}_type={name} | None")
        given = type(content)
        for expected in self._model.classes:
            if _full_name(expected) == _full_name(given):
                return ArgumentTypeError(
                    f"the class {given.__name__} was defined twice, as when a notebook's cell runs again; "
                    f"create both the producer and the {self._part} after its last definition"
                )
            if expected.__name__ == given.__name__:
                return ArgumentTypeError(
                    f"the {self._part} must be {_full_name(expected)}, but it is {_full_name(given)}"
                )
        return ArgumentTypeError(f"the {self._part} must be {name}, but it is {given.__name__}")


def _find_encoder(
    encoder_for_topic: Callable[[str], Callable[[Any], bytes]], rules: RuleWatch | None, topic: str
) -> Callable[[Any], bytes]:
    encode = encoder_for_topic(topic)
    if rules is not None:
        rules.note_allowed(topic)
    return encode


def _full_name(cls: type) -> str:
    return f"{cls.__module__}.{cls.__qualname__}"
