"""The checked settings of a producer. `client/arguments.py` declares and describes each one."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

from ...proto.errors import KafkaConfigurationError
from ..arguments import (
    ProducerArguments,
    invalid,
)
from ..config import CommonConfig, common_values
from ..serialization.config import pop_serializer
from ..serialization.serializer import RecordSerializer
from ..strategies.partitioner import Partitioner, PartitionerName


@dataclass(frozen=True, slots=True)
class ProducerConfig(CommonConfig):
    """The checked arguments of a producer. `acks` is -1 for "all"."""

    kind: ClassVar[str] = "producer"

    serializer: RecordSerializer
    acks: int
    compression_type: str | None
    retries: int
    batch_size: int
    linger_ms: int
    partitioner: Partitioner | PartitionerName | None
    buffer_memory: int
    max_block_ms: int
    max_request_size: int
    delivery_timeout_ms: int
    retry_backoff_ms: int
    metadata_max_age_ms: int
    max_in_flight_requests_per_connection: int
    allow_auto_create_topics: bool
    enable_idempotence: bool
    transactional_id: str | None
    transaction_timeout_ms: int


def producer_config(arguments: Mapping[str, Any]) -> ProducerConfig:
    """Checks the arguments of a producer.

    :raises KafkaConfigurationError: names the argument that is not valid
    """
    values = common_values("Producer", ProducerArguments, arguments)
    max_batch_size = values.pop("max_batch_size")
    if max_batch_size is not None:
        if "batch_size" in arguments:
            raise KafkaConfigurationError("max_batch_size is another name for batch_size; pass only one of them")
        values["batch_size"] = max_batch_size
    _check_idempotence(values)
    if values["delivery_timeout_ms"] < values["linger_ms"]:
        raise invalid("delivery_timeout_ms", values["delivery_timeout_ms"], "at least linger_ms")
    serializer = pop_serializer(values)
    return ProducerConfig(**values, serializer=serializer)


def _check_idempotence(values: dict[str, Any]) -> None:
    # KIP-679: it is on by default and silently off if other arguments exclude it. If it was requested, this is an
    # error.
    asked = values["enable_idempotence"]
    if asked not in (None, True, False):
        raise invalid("enable_idempotence", asked, "True or False")
    obstacle = (
        'acks="all"'
        if values["acks"] != -1
        else "retries of at least 1"
        if values["retries"] == 0
        else "max_in_flight_requests_per_connection of at most 5"
        if values["max_in_flight_requests_per_connection"] > 5
        else None
    )
    if values["transactional_id"] is not None and asked is False:
        raise KafkaConfigurationError("transactional_id cannot be used with enable_idempotence=False")
    if values["transactional_id"] is not None and obstacle is not None:
        raise KafkaConfigurationError(f"transactional_id requires {obstacle}")
    if asked and obstacle is not None:
        raise KafkaConfigurationError(f"enable_idempotence=True requires {obstacle}")
    values["enable_idempotence"] = asked is not False and obstacle is None
