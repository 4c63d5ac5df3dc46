"""The checked settings of a consumer. `client/arguments.py` declares and describes each one."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Final

from ...proto.errors import KafkaConfigurationError
from ..arguments import (
    WITH_RETRIES,
    ConsumerArguments,
    checked_values,
    invalid,
)
from ..config import CommonConfig, common_values
from ..serialization.config import pop_deserializer
from ..serialization.deserializer import RecordDeserializer
from ..strategies.assignors import Assignor, RangePartitionAssignor, RoundRobinPartitionAssignor
from ..strategies.sticky_assignor import CooperativeStickyAssignor, StickyPartitionAssignor

_FETCH_SIZE_MAX: Final = 15 * 1024 * 1024
"""The most that a consumer asks for. A response can exceed this by one batch, and must still fit into a gRPC message.
"""
_LOOP_FETCH_WAIT_MS_MIN: Final = 100
ASSIGNORS: Final[dict[str, type[Assignor]]] = {
    assignor.name: assignor
    for assignor in (
        RangePartitionAssignor,
        RoundRobinPartitionAssignor,
        StickyPartitionAssignor,
        CooperativeStickyAssignor,
    )
}


@dataclass(frozen=True, slots=True)
class ConsumerConfig(CommonConfig):
    """The checked arguments of a consumer."""

    kind: ClassVar[str] = "consumer"

    auto_offset_reset: str
    stops_at_deleted_records: bool
    """True for a group without `auto_offset_reset`, which neither skips records nor reads a topic again."""
    until_end: bool
    deserializer: RecordDeserializer | None
    max_poll_records: int
    fetch_min_bytes: int
    fetch_max_wait_ms: int
    fetch_max_bytes: int
    max_partition_fetch_bytes: int
    consumer_timeout_ms: float
    check_crcs: bool
    isolation_level: str
    default_api_timeout_ms: int
    metadata_max_age_ms: int
    retry_backoff_ms: int
    group_id: str | None
    group_instance_id: str | None
    enable_auto_commit: bool
    auto_commit_interval_ms: int
    default_offset_commit_callback: Callable[..., Any] | None
    session_timeout_ms: int
    heartbeat_interval_ms: int
    max_poll_interval_ms: int
    partition_assignment_strategy: tuple[Assignor, ...]
    exclude_internal_topics: bool
    with_retries: bool


def consumer_config(arguments: Mapping[str, Any]) -> ConsumerConfig:
    """Checks the arguments of a consumer.

    :raises KafkaConfigurationError: names the argument that is not valid
    """
    public = {name: value for name, value in arguments.items() if name not in WITH_RETRIES}
    values = common_values("Consumer", ConsumerArguments, public)
    values["with_retries"] = WITH_RETRIES.items() <= arguments.items()
    _check_group(values)
    for name in ("fetch_max_bytes", "max_partition_fetch_bytes"):
        values[name] = min(values[name], _FETCH_SIZE_MAX)
    # A loop ends only after an empty response, which must not take much longer than its timeout.
    loop_wait_ms = max(values["consumer_timeout_ms"], _LOOP_FETCH_WAIT_MS_MIN)
    values["fetch_max_wait_ms"] = int(min(values["fetch_max_wait_ms"], loop_wait_ms))
    has_group = values["group_id"] is not None
    values["stops_at_deleted_records"] = has_group and values["auto_offset_reset"] is None
    if values["auto_offset_reset"] is None:
        values["auto_offset_reset"] = "earliest" if has_group else "latest"
    deserializer = pop_deserializer(values)
    return ConsumerConfig(**values, deserializer=deserializer)


def split_arguments(
    reader: str, arguments: Mapping[str, Any], refused: Mapping[str, str]
) -> tuple[RecordDeserializer | None, dict[str, Any]]:
    """Returns the deserializer, and the arguments of a consumer that has none, for a reader that goes on after bad
    records.

    :param refused: the arguments that the reader does not take, each with the reason
    :raises KafkaConfigurationError: names the argument that is not valid
    """
    for name, reason in refused.items():
        if name in arguments:
            raise KafkaConfigurationError(f"{reader} takes no {name}: {reason}")
    values = checked_values(reader, ConsumerArguments, arguments)
    deserializer = pop_deserializer(values)
    return deserializer, {name: values[name] for name in arguments if name in values}


def _check_group(values: dict[str, Any]) -> None:
    if values["group_instance_id"] is not None and values["group_id"] is None:
        raise KafkaConfigurationError("group_instance_id requires a group_id")
    if values["until_end"] and values["group_id"] is None:
        raise KafkaConfigurationError("until_end requires a group_id; to read a topic once without one, use `read`")
    if values["heartbeat_interval_ms"] >= values["session_timeout_ms"]:
        raise invalid("heartbeat_interval_ms", values["heartbeat_interval_ms"], "less than session_timeout_ms")
    values["partition_assignment_strategy"] = _assignors(values["partition_assignment_strategy"])


def _assignors(strategy: Any) -> tuple[Assignor, ...]:
    """Creates the assignors for one consumer. They are not shared, because they remember its partitions."""
    entries = [strategy] if isinstance(strategy, str | Assignor | type) else list(strategy or ())
    assignors: list[Assignor] = []
    for entry in entries:
        known = ASSIGNORS.get(entry) if isinstance(entry, str) else entry
        if isinstance(known, type) and issubclass(known, Assignor):
            known = known()
        if not isinstance(known, Assignor):
            names = ", ".join(repr(name) for name in ASSIGNORS)
            raise invalid("partition_assignment_strategy", entry, f"one of {names}, or an Assignor object")
        assignors.append(known)
    if not assignors or len({assignor.name for assignor in assignors}) < len(assignors):
        raise invalid("partition_assignment_strategy", strategy, "a list with at least one assignor and no duplicates")
    return tuple(assignors)
