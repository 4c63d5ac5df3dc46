"""The checked settings of producers, consumers and admin clients. `arguments.py` declares and describes each one.

They are checked when a client is created. For an invalid value, KafkaConfigurationError names the argument, its value
and what is allowed.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from ..proto.errors import KafkaConfigurationError, KafkaError
from .arguments import (
    CommonArguments,
    ConsumerArguments,
    Deserializer,
    ProducerArguments,
    Serializer,
    Servers,
    ShareConsumerArguments,
    checked_values,
    invalid,
)
from .environment import BOOTSTRAP_SERVERS_VARIABLE
from .security import Security, check_security
from .strategies.assignors import Assignor, RangePartitionAssignor, RoundRobinPartitionAssignor
from .strategies.partitioner import Partitioner
from .strategies.sticky_assignor import CooperativeStickyAssignor, StickyPartitionAssignor
from .structs import BrokerAddress, LostJob

DEFAULT_BOOTSTRAP_SERVERS: Final = "127.0.0.1:9192,127.0.0.1:9193,127.0.0.1:9194"
_FETCH_SIZE_MAX: Final = 15 * 1024 * 1024
"""The most that a consumer asks for. A response can exceed this by one batch, and must still fit into a gRPC message.
"""
ASSIGNORS: Final[dict[str, type[Assignor]]] = {
    assignor.name: assignor
    for assignor in (
        RangePartitionAssignor,
        RoundRobinPartitionAssignor,
        StickyPartitionAssignor,
        CooperativeStickyAssignor,
    )
}


def parse_bootstrap_servers(servers: Servers) -> tuple[BrokerAddress, ...]:
    """Reads "host:port,host:port" or a list of such. None means the environment variable, or the defaults."""
    if servers is None:
        servers = os.environ.get(BOOTSTRAP_SERVERS_VARIABLE) or DEFAULT_BOOTSTRAP_SERVERS
    entries = servers.split(",") if isinstance(servers, str) else list(servers)
    addresses = tuple(_parse_address(entry) for entry in entries if not isinstance(entry, str) or entry.strip())
    if not addresses:
        raise invalid("bootstrap_servers", servers, "at least one host:port")
    return addresses


def _parse_address(entry: object) -> BrokerAddress:
    if isinstance(entry, str):
        host, _, port = entry.strip().rpartition(":")
        host = host.removeprefix("[").removesuffix("]")
        if host and port.isascii() and port.isdigit() and 0 < int(port) < 65536:
            return BrokerAddress(host, int(port))
    raise invalid("bootstrap_servers", entry, "host:port, such as 127.0.0.1:9192")


@dataclass(frozen=True, slots=True)
class CommonConfig(Security):
    """The checked arguments that all clients have."""

    bootstrap_servers: tuple[BrokerAddress, ...]
    client_id: str
    request_timeout_ms: int


@dataclass(frozen=True, slots=True)
class ProducerConfig(CommonConfig):
    """The checked arguments of a producer. `acks` is -1 for "all"."""

    key_serializer: Serializer | None
    value_serializer: Serializer | None
    acks: int
    compression_type: str | None
    retries: int
    batch_size: int
    linger_ms: int
    partitioner: Partitioner | None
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


@dataclass(frozen=True, slots=True)
class ConsumerConfig(CommonConfig):
    """The checked arguments of a consumer."""

    auto_offset_reset: str
    key_deserializer: Deserializer | None
    value_deserializer: Deserializer | None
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


@dataclass(frozen=True, slots=True)
class ShareConsumerConfig(CommonConfig):
    """The checked arguments of a share consumer."""

    group_id: str
    key_deserializer: Deserializer | None
    value_deserializer: Deserializer | None
    concurrency: int | None
    suppress: tuple[type[Exception], ...]
    on_lost: Callable[[LostJob], object] | None
    job_timeout_ms: float
    max_prefetch: int
    consumer_timeout_ms: float
    default_api_timeout_ms: int
    metadata_max_age_ms: int
    retry_backoff_ms: int


def producer_config(arguments: Mapping[str, Any]) -> ProducerConfig:
    """Checks the arguments of a producer. :raises KafkaConfigurationError: names the argument that is not valid"""
    values = _values("Producer", ProducerArguments, arguments)
    _check_idempotence(values)
    if values["delivery_timeout_ms"] < values["linger_ms"]:
        raise invalid("delivery_timeout_ms", values["delivery_timeout_ms"], "at least linger_ms")
    return ProducerConfig(**values)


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


def consumer_config(arguments: Mapping[str, Any]) -> ConsumerConfig:
    """Checks the arguments of a consumer. :raises KafkaConfigurationError: names the argument that is not valid"""
    values = _values("Consumer", ConsumerArguments, arguments)
    _check_group(values)
    for name in ("fetch_max_bytes", "max_partition_fetch_bytes"):
        values[name] = min(values[name], _FETCH_SIZE_MAX)
    return ConsumerConfig(**values)


def _check_group(values: dict[str, Any]) -> None:
    if values["group_instance_id"] is not None and values["group_id"] is None:
        raise KafkaConfigurationError("group_instance_id requires a group_id")
    if values["heartbeat_interval_ms"] >= values["session_timeout_ms"]:
        raise invalid("heartbeat_interval_ms", values["heartbeat_interval_ms"], "less than session_timeout_ms")
    values["partition_assignment_strategy"] = _assignors(values["partition_assignment_strategy"])


def _assignors(strategy: Any) -> tuple[Assignor, ...]:
    """Creates the assignors for one consumer. They are not shared, because they remember its partitions."""
    entries = [strategy] if isinstance(strategy, str | Assignor | type) else list(strategy or ())
    made: list[Assignor] = []
    for entry in entries:
        known = ASSIGNORS.get(entry) if isinstance(entry, str) else entry
        if isinstance(known, type) and issubclass(known, Assignor):
            known = known()
        if not isinstance(known, Assignor):
            names = ", ".join(repr(name) for name in ASSIGNORS)
            raise invalid("partition_assignment_strategy", entry, f"one of {names}, or an Assignor object")
        made.append(known)
    if not made or len({assignor.name for assignor in made}) < len(made):
        raise invalid("partition_assignment_strategy", strategy, "a list with at least one assignor and no duplicates")
    return tuple(made)


def share_consumer_config(arguments: Mapping[str, Any]) -> ShareConsumerConfig:
    """Checks the arguments of a share consumer. :raises KafkaConfigurationError: names the one that is not valid"""
    if "auto_offset_reset" in arguments:
        raise KafkaConfigurationError("auto_offset_reset: set the group's share.auto.offset.reset instead")
    values = _values("ShareConsumer", ShareConsumerArguments, arguments)
    if values["group_id"] is None:
        raise KafkaConfigurationError("group_id: a ShareConsumer needs the name of its share group")
    return ShareConsumerConfig(**values)


def admin_config(arguments: Mapping[str, Any]) -> CommonConfig:
    """Checks the arguments of an admin client. :raises KafkaConfigurationError: names the argument that is not valid"""
    return CommonConfig(**_values("Admin", CommonArguments, arguments))


def as_bytes(what: str, serializer: Serializer | None, content: Any) -> bytes | None:
    """Returns the serialized key or value. :raises KafkaError: it is neither bytes nor None"""
    if serializer is not None:
        content = serializer(content)
    if content is None or type(content) is bytes:
        return content
    if isinstance(content, bytes | bytearray | memoryview):
        return bytes(content)
    remedy = f"encode it, or set {what}_serializer" if serializer is None else f"{what}_serializer must return bytes"
    raise KafkaError(f"the {what} must be bytes, but it is {type(content).__name__}; {remedy}")


def _values(client: str, declaration: type, arguments: Mapping[str, Any]) -> dict[str, Any]:
    values = checked_values(client, declaration, arguments)
    values["bootstrap_servers"] = parse_bootstrap_servers(values["bootstrap_servers"])
    check_security(values)
    return values
