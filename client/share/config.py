"""The checked settings of a share consumer. `client/arguments.py` declares and describes each one."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

from ...proto.errors import KafkaConfigurationError
from ..arguments import (
    ShareConsumerArguments,
)
from ..config import CommonConfig, common_values
from ..serialization.config import pop_deserializer
from ..serialization.deserializer import RecordDeserializer
from ..structs import LostJob


@dataclass(frozen=True, slots=True)
class ShareConsumerConfig(CommonConfig):
    """The checked arguments of a share consumer."""

    kind: ClassVar[str] = "share consumer"

    group_id: str
    deserializer: RecordDeserializer | None
    concurrency: int | None
    suppress: tuple[type[Exception], ...]
    on_lost: Callable[[LostJob], object] | None
    job_timeout_ms: float
    max_prefetch: int
    consumer_timeout_ms: float
    default_api_timeout_ms: int
    metadata_max_age_ms: int
    retry_backoff_ms: int


def share_consumer_config(arguments: Mapping[str, Any]) -> ShareConsumerConfig:
    """Checks the arguments of a share consumer.

    :raises KafkaConfigurationError: names the one that is not valid
    """
    if "auto_offset_reset" in arguments:
        raise KafkaConfigurationError("auto_offset_reset: set the group's share.auto.offset.reset instead")
    values = common_values("ShareConsumer", ShareConsumerArguments, arguments)
    if values["group_id"] is None:
        raise KafkaConfigurationError("group_id: a ShareConsumer needs the name of its share group")
    deserializer = pop_deserializer(values)
    return ShareConsumerConfig(**values, deserializer=deserializer)
