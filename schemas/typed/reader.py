"""Reads each key or value of a consumer with the schema that it names."""

from collections.abc import Callable
from typing import Any

from ...client.serialization.conversion import HeaderList
from ...client.serialization.lookups import Lookups
from ...client.serialization.models.connect_envelope import plain_decoder
from ...client.serialization.models.model import DataModel, Model
from ..wire_format import Part, SchemaId, subject_of, unframe
from .codecs import Decode


class Reader:
    """Keeps one decoder for each topic and schema id, because each context of a registry has its own ids."""

    def __init__(self, model: Model, part: Part, find_decoder: Callable[[str, SchemaId], Decode]) -> None:
        def look_up(key: tuple[str, SchemaId]) -> Decode:
            topic, schema_id = key
            return find_decoder(subject_of(topic, part), schema_id)

        self._model = model
        self._decode_plain = plain_decoder(model)
        self._part = part
        self._decoders = Lookups(look_up)

    def read(self, content: bytes, topic: str, headers: HeaderList) -> Any:
        """Returns the value. It blocks while it looks up a new schema."""
        framed = unframe(content, headers, self._part)
        if framed is None:
            return self._read_plain(content)
        return self._decoders[topic, framed.schema_id](framed.data)

    async def read_async(self, content: bytes, topic: str, headers: HeaderList) -> Any:
        """Works like `read`, but looks up schemas in a thread."""
        framed = unframe(content, headers, self._part)
        if framed is None:
            return self._read_plain(content)
        decode = await self._decoders.in_thread((topic, framed.schema_id))
        return decode(framed.data)

    def _read_plain(self, content: bytes) -> Any:
        """Reads a key in plain text, or JSON from before the topic had a schema."""
        if not isinstance(self._model, DataModel):
            raise ValueError("it names no schema, so it could be any Protobuf message")
        return self._decode_plain(content)
