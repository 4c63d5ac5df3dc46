"""Writes and reads Protobuf messages with the indexes that say which message of its schema a record is."""

from collections.abc import Callable
from typing import Any

from ...client.serialization.models.protobuf_model import ProtobufModel
from ..protobuf.files import load
from ..protobuf.records import message_names
from ..protobuf.wire import read_indexes, write_indexes
from ..schema import InvalidRecordError, Schema


class ProtobufEvents:
    """The user's message classes in one schema."""

    def __init__(self, model: ProtobufModel, schema: Schema) -> None:
        self._model = model
        self._names = message_names(load(schema, for_records=True))
        self._classes = {message.DESCRIPTOR.full_name: message for message in model.messages}

    def encoder(self) -> Callable[[Any], bytes]:
        """Returns the function that writes a message.

        :raises TypeError: the schema lacks one of the messages
        """
        prefixes = {message: self._prefix(name) for name, message in self._classes.items()}
        encode = self._model.encode
        return lambda value: prefixes[type(value)] + encode(value)

    def decode(self, data: bytes) -> Any:
        """Reads a message. Protobuf itself would read almost any other message as this one.

        :raises InvalidRecordError: the record is another message
        """
        indexes, start = read_indexes(data)
        name = self._names.get(indexes, "a message that its schema does not have")
        if name not in self._classes:
            raise InvalidRecordError(f"it is {name}, and not {' or '.join(self._classes)}")
        return self._classes[name].FromString(data[start:])

    def _prefix(self, wanted_name: str) -> bytes:
        for indexes, name in self._names.items():
            if name == wanted_name:
                return write_indexes(indexes)
        raise TypeError(f"the schema has no message {wanted_name}")
