"""The settings of the transaction coordinator: Kafka's keys and defaults, with typed values. Pure.

Unlike in Kafka, the topic's replication factor and minimum of in-sync replicas follow the number of brokers, so that a
single broker has transactions, too. `transaction.state.log.load.buffer.size` is smaller, because all other requests
wait while a part of the log is loaded. `transaction.state.log.segment.bytes` is smaller, because a new coordinator
reads the whole active segment, which is not compacted yet.

Two keys are not Kafka settings. `transaction.coordinator.max.ids` limits the memory that clients can make a broker use,
for example if each of their processes has an id of its own. For `transaction.disconnect.grace.ms`, see
`producer_session.py`.

Kafka's intervals between two looks for transactions past their time-out, and for expired ids, have no equivalent: both
end on time.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from ...cluster.settings.node_config import ConfigValues, NodeConfigKey, parse_int
from ...proto.errors import KafkaConfigurationError

_INT_MAX: Final = 2**31 - 1

_EXPIRATION = NodeConfigKey(
    "transactional.id.expiration.ms",
    parse_int(minimum=1, maximum=_INT_MAX),
    604_800_000,
    "A transactional id that no producer has used for this long is forgotten. A producer that still has it may have "
    "to abort a transaction or be restarted, depending on its library.",
)
_MAX_TIMEOUT = NodeConfigKey(
    "transaction.max.timeout.ms",
    parse_int(minimum=1, maximum=_INT_MAX),
    900_000,
    "The longest transaction timeout that a producer may ask for. While a transaction is open, consumers that read "
    "only committed records wait at its partitions.",
)
_DISCONNECT_GRACE = NodeConfigKey(
    "transaction.disconnect.grace.ms",
    parse_int(minimum=1, maximum=_INT_MAX),
    5_000,
    "If a producer of Klamm's client loses its connection to the coordinator, for example because its process was "
    "killed, and does not come back within this time, its open transaction is aborted. Transactions of Kafka clients "
    "end at their timeout.",
)
_MAX_IDS = NodeConfigKey(
    "transaction.coordinator.max.ids",
    parse_int(minimum=1, maximum=_INT_MAX),
    200_000,
    "The largest number of transactional ids that one broker coordinates. Further ids are refused until others have "
    "expired. While there are more than half as many, each expires after a day without use.",
)
_TOPIC_PARTITIONS = NodeConfigKey(
    "transaction.state.log.num.partitions",
    parse_int(minimum=1, maximum=10_000),
    50,
    "The number of partitions of __transaction_state. It takes effect when the topic is created.",
)
_TOPIC_REPLICATION: NodeConfigKey[int | None] = NodeConfigKey(
    "transaction.state.log.replication.factor",
    parse_int(minimum=1, maximum=1_000),
    None,
    "The replication factor of __transaction_state. It takes effect when the topic is created. Default: 3, or the "
    "number of brokers if there are fewer.",
)
_TOPIC_MIN_ISR: NodeConfigKey[int | None] = NodeConfigKey(
    "transaction.state.log.min.isr",
    parse_int(minimum=1, maximum=1_000),
    None,
    "`min.insync.replicas` of __transaction_state. It takes effect when the topic is created. Default: that of other "
    "topics, which is 2 with three replicas.",
)
_TOPIC_SEGMENT_BYTES = NodeConfigKey(
    "transaction.state.log.segment.bytes",
    parse_int(minimum=14, maximum=_INT_MAX),
    8 * 1024 * 1024,
    "The segment size of __transaction_state. Smaller segments are compacted sooner, so that the log loads faster. It "
    "takes effect when the topic is created.",
)
_LOAD_BUFFER = NodeConfigKey(
    "transaction.state.log.load.buffer.size",
    parse_int(minimum=1, maximum=_INT_MAX),
    256 * 1024,
    "How much a coordinator reads at a time when it loads a partition of __transaction_state. Other requests wait "
    "during each read.",
)

TRANSACTION_KEYS: Final[tuple[NodeConfigKey[Any], ...]] = (
    _EXPIRATION,
    _MAX_TIMEOUT,
    _DISCONNECT_GRACE,
    _MAX_IDS,
    _TOPIC_PARTITIONS,
    _TOPIC_REPLICATION,
    _TOPIC_MIN_ISR,
    _TOPIC_SEGMENT_BYTES,
    _LOAD_BUFFER,
)
"""All of them, for the `ConfigDefinition` of the broker."""


@dataclass(frozen=True, slots=True)
class TransactionConfig:
    """The settings of all transactions. The keys above describe them."""

    transactional_id_expiration_ms: int = 604_800_000
    max_timeout_ms: int = 900_000
    disconnect_grace_ms: int = 5_000
    max_ids: int = 200_000
    topic_num_partitions: int = 50
    topic_replication_factor: int | None = None  # None: 3, or as many as there are brokers
    topic_min_isr: int | None = None  # None: as for other topics
    topic_segment_bytes: int = 8 * 1024 * 1024
    load_buffer_size: int = 256 * 1024

    @classmethod
    def from_values(cls, values: ConfigValues) -> TransactionConfig:
        """Reads values of `TRANSACTION_KEYS`. :raises KafkaConfigurationError: they contradict one another."""
        replicas, min_isr = values[_TOPIC_REPLICATION], values[_TOPIC_MIN_ISR]
        if replicas is not None and min_isr is not None and min_isr > replicas:
            raise KafkaConfigurationError(
                f"{_TOPIC_MIN_ISR.name}={min_isr}: must not be more than {_TOPIC_REPLICATION.name}={replicas}, or no "
                "transaction can begin"
            )
        return cls(
            transactional_id_expiration_ms=values[_EXPIRATION],
            max_timeout_ms=values[_MAX_TIMEOUT],
            disconnect_grace_ms=values[_DISCONNECT_GRACE],
            max_ids=values[_MAX_IDS],
            topic_num_partitions=values[_TOPIC_PARTITIONS],
            topic_replication_factor=replicas,
            topic_min_isr=min_isr,
            topic_segment_bytes=values[_TOPIC_SEGMENT_BYTES],
            load_buffer_size=values[_LOAD_BUFFER],
        )
