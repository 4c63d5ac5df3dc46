"""The generated classes of Protobuf messages."""

from operator import methodcaller
from typing import Any, override

from .model import Model


def is_message_class(candidate: object) -> bool:
    """Returns True for the class of a Protobuf message."""
    return isinstance(candidate, type) and hasattr(candidate, "DESCRIPTOR") and hasattr(candidate, "FromString")


class ProtobufModel(Model):
    """One message class, or several, which only a schema registry can tell apart."""

    def __init__(self, annotation: Any) -> None:
        super().__init__(annotation)
        if not all(map(is_message_class, self.classes)):
            raise TypeError("a union cannot mix Protobuf messages with other types")
        self.messages: list[Any] = list(self.classes)
        self.encode = methodcaller("SerializeToString", deterministic=True)  # equal keys need equal bytes
        self.decode = self.messages[0].FromString

    @override
    def checked_encoder(self) -> Any:
        return self.encode  # a message checks each value when it is set
