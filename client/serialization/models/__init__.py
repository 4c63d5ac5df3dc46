"""The types that `key_type` and `value_type` accept. Each library is imported when a type first needs it."""

import dataclasses
from importlib.util import find_spec
from typing import Any, NewType, get_args, get_origin, get_type_hints

from ....base.install_advice import install_advice
from ....proto.errors import KafkaConfigurationError
from .model import Model, classes_of, without_none
from .protobuf_model import ProtobufModel, is_message_class
from .text_model import TEXT_CLASSES, TextModel


def model_of(annotation: Any) -> Model:
    """Returns the model for a type such as `Order`, `Order | None` or `list[Order]`.

    :raises TypeError: the type cannot be used
    :raises NameError: one of its annotations names a class that is not defined
    :raises KafkaConfigurationError: its library is not installed
    """
    classes = classes_of(annotation)
    if not classes:
        raise TypeError("it allows only None")
    if any(map(is_message_class, classes)):
        return ProtobufModel(annotation)
    bare_type = without_none(annotation)
    if bare_type in TEXT_CLASSES or (isinstance(bare_type, NewType) and classes[0] in TEXT_CLASSES):
        return TextModel(annotation)
    if _uses_pydantic(annotation, set()):
        from .pydantic_model import PydanticModel

        return PydanticModel(annotation)
    require_library("msgspec", "a type that is not a pydantic model or a Protobuf message")
    from .msgspec_model import MsgspecModel

    return MsgspecModel(annotation)


def require_library(library: str, purpose: str) -> None:
    """Checks that an optional library is installed.

    :raises KafkaConfigurationError: it is not; the message says how to install it
    """
    if find_spec(library) is None:
        raise KafkaConfigurationError(f"{purpose} needs {library}: {install_advice('klamm[typed]')}")


def _uses_pydantic(annotation: Any, seen: set[Any]) -> bool:
    """Returns True if the type has anything of pydantic in it, which msgspec would refuse or ignore."""
    if hasattr(annotation, "__pydantic_validator__") or hasattr(annotation, "__get_pydantic_core_schema__"):
        return True
    if type(annotation).__module__.startswith("pydantic."):  # such as a Field in Annotated
        return True
    inner = list(get_args(annotation))
    origin = get_origin(annotation) or annotation
    is_dataclass = isinstance(origin, type) and dataclasses.is_dataclass(origin)
    is_alias = hasattr(origin, "__value__")  # from a `type` statement
    if (is_dataclass or is_alias) and origin not in seen:
        seen.add(origin)
        inner += [origin.__value__] if is_alias else get_type_hints(origin, include_extras=True).values()
    return any(_uses_pydantic(part, seen) for part in inner)
