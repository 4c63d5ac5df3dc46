"""What the SDK must know about confluent-kafka's serializers and deserializers.

This module does not import confluent-kafka: a caller that passes one of its objects has already imported it.
"""

import inspect
import sys
import traceback
from collections.abc import Callable
from functools import partial
from types import FrameType
from typing import Any, Final

from ...proto.errors import KafkaError
from .conversion import HeaderList, Part
from .registry import registry_error

_MODULE: Final = "confluent_kafka.serialization"
_SCHEMA_NOT_FOUND: Final = 40403


def is_serializer(function: Any) -> bool:
    """Returns True for a serializer or a deserializer of confluent-kafka."""
    module = sys.modules.get(_MODULE)
    return module is not None and isinstance(function, module.Serializer | module.Deserializer)


def is_async(serializer: Any) -> bool:
    """Returns True for the async classes. Their `__call__` is a plain function, so only the base class shows it."""
    has_async_base = any(base.__name__ == "AsyncBaseSerde" for base in type(serializer).__mro__)
    return has_async_base or inspect.iscoroutinefunction(serializer.__call__)


def uses_registry(serializer: Any) -> bool:
    """Returns True for the classes of Avro, Protobuf and JSON Schema, and for those that are derived from them."""
    return any(base.__module__.startswith("confluent_kafka.schema_registry.") for base in type(serializer).__mro__)


def with_context(serializer: Any, part: Part) -> Callable[[Any, str, HeaderList], Any]:
    """Returns a function that calls the serializer with its `SerializationContext`."""
    module = sys.modules[_MODULE]
    context = module.SerializationContext
    field = getattr(module.MessageField, part.upper())
    return lambda content, topic, headers: serializer(content, context(topic, field, headers))


def registry_failure(error: BaseException) -> KafkaError | None:
    """Returns the SDK's error if a request to the registry has failed through no fault of the record."""
    # The class does not tell: a proxy's error page raises the same JSONDecodeError as a bad record does.
    while _call_of("send_request", error) is None:
        if error.__cause__ is None:
            return None
        error = error.__cause__
    if getattr(error, "error_code", None) == _SCHEMA_NOT_FOUND:
        return None
    status = _status(error)
    return registry_error(f"a request to the schema registry has failed: {type(error).__name__}: {error}", status)


def real_cause(error: Exception, subject: str) -> Exception:
    """Returns the error by which to judge a deserializer's failure. It may send a request to the registry.

    As in `klamm.schemas.resolver`, a refused schema is the fault of the record, unless the subject is refused too.

    :param subject: that of the record's topic, for a deserializer that has none
    """
    read_subject = _request_for_subject(error, subject)
    if read_subject is None:
        return error
    try:
        read_subject()
    except Exception as failure:  # noqa: BLE001  # `registry_failure` sorts these
        if _status(failure) != 404:
            return failure
    return LookupError(str(error))


async def real_cause_async(error: Exception, subject: str) -> Exception:
    """Works like `real_cause`, for a deserializer that may be async."""
    read_subject = _request_for_subject(error, subject)
    if read_subject is None:
        return error
    try:
        if inspect.isawaitable(response := read_subject()):
            await response
    except Exception as failure:  # noqa: BLE001  # `registry_failure` sorts these
        if _status(failure) != 404:
            return failure
    return LookupError(str(error))


def _request_for_subject(error: Exception, subject: str) -> Callable[[], Any] | None:
    """Returns a request with the deserializer's own login, if the registry has refused it a record's schema."""
    # The traceback has the client even if the user has wrapped the deserializer in a function.
    call = _call_of("get_schema", error) or _call_of("get_schema_by_guid", error)
    if call is None or _status(error) != 403:
        return None
    client = call.f_locals["self"]
    return partial(client.get_versions, call.f_locals.get("subject_name") or subject)


def _status(error: BaseException) -> int:
    return getattr(error, "http_status_code", 0)


def _call_of(function: str, error: BaseException) -> FrameType | None:
    """Returns the call of one of confluent-kafka's functions, if the error has passed through it."""
    for frame, _ in traceback.walk_tb(error.__traceback__):
        if frame.f_code.co_name == function and frame.f_globals["__name__"].startswith("confluent_kafka."):
            return frame
    return None
