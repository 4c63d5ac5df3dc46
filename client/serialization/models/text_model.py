"""Strings, integers and UUIDs, which are common as keys. They are written as plain text, and bytes as they are."""

import json
from collections.abc import Callable
from typing import Any, Final, override
from uuid import UUID

from .model import DataModel

TEXT_CLASSES: Final = (str, int, UUID, bytes)


class TextModel(DataModel):
    """Writes no quotes, so that a key gets the same partition as from other clients."""

    def __init__(self, annotation: Any) -> None:
        super().__init__(annotation)
        self._class: Any = self.classes[0]
        self.encode = bytes if self._class is bytes else _encode
        self.decode = bytes if self._class is bytes else self._from_text
        self.from_json = lambda data: self.from_python(json.loads(data))

    def _from_text(self, data: bytes) -> Any:
        if data.startswith(b"\0"):  # a schema id would pass for text, and become a part of the string
            raise ValueError("text must not begin with a zero byte, which announces a schema id")
        return self._class(data.decode())

    @override
    def checked_json_encoder(self) -> Callable[[Any], bytes]:
        return lambda value: json.dumps(str(value) if isinstance(value, UUID) else value).encode()

    @override
    def json_schema(self) -> dict[str, Any]:
        return {"type": "integer" if self._class is int else "string"}

    @override
    def to_python(self, value: Any) -> Any:
        return value

    @override
    def from_python(self, content: Any) -> Any:
        if type(content) is self._class:
            return content
        if {type(content), self._class} == {str, UUID}:
            return self._class(content)
        raise ValueError(f"expected {self.name}, but the record has {type(content).__name__}")


def _encode(value: Any) -> bytes:
    # str() would give the name of a member of an enum that derives from str.
    return value.encode() if isinstance(value, str) else str(value).encode()
