"""The settings of the transaction coordinator: Kafka's keys and defaults, with typed values. Pure.

Unlike in Kafka, the topic's replication factor and minimum of in-sync replicas follow the number of brokers, so that a
single broker has transactions, too. `transaction.state.log.load.buffer.size` is smaller, because all other requests
wait while a part of the log is loaded. `transaction.state.log.segment.bytes` is smaller, because a new coordinator
reads the whole active segment, which is not compacted yet.

Three keys are not Kafka settings. `transaction.coordinator.max.*` limit the memory that clients can make a broker use,
for example if each of their processes has an id of its own. For `transaction.disconnect.grace.ms`, see
`producer_session.py`.

Kafka's check intervals for timed-out transactions and for expired ids have no equivalent, because timers end both on
time.
"""

from dataclasses import dataclass
from typing import Final

from ...cluster.config_key import parse_int
from ...node.settings.node_config import ConfigValues
from ...node.settings.setting import build, setting, view
from ...proto.errors import KafkaConfigurationError

_INT_MAX: Final = 2**31 - 1


@dataclass(frozen=True, slots=True)
class TransactionConfig:
    """The settings of all transactions."""

    transactional_id_expiration_ms: int = setting(
        "transactional.id.expiration.ms",
        604_800_000,
        parse_int(minimum=1, maximum=_INT_MAX),
        "A transactional id that no producer has used for this long is forgotten. A producer that still has it may "
        "have to abort a transaction or be restarted, depending on its library.",
    )
    max_timeout_ms: int = setting(
        "transaction.max.timeout.ms",
        900_000,
        parse_int(minimum=1, maximum=_INT_MAX),
        "The longest transaction timeout that a producer may ask for. While a transaction is open, consumers that "
        "read only committed records wait at its partitions.",
    )
    disconnect_grace_ms: int = setting(
        "transaction.disconnect.grace.ms",
        5_000,
        parse_int(minimum=1, maximum=_INT_MAX),
        "If a producer of Klamm's client loses its connection to the coordinator, for example because its process "
        "was killed, and does not come back within this time, its open transaction is aborted. Transactions of Kafka "
        "clients end at their timeout.",
    )
    max_ids: int = setting(
        "transaction.coordinator.max.ids",
        200_000,
        parse_int(minimum=1, maximum=_INT_MAX),
        "The largest number of transactional ids that one broker coordinates. One user may have nine tenths of them. "
        "While there are more than half as many, the ids of users who have many expire after a day without use.",
    )
    max_bytes: int = setting(
        "transaction.coordinator.max.bytes",
        512 * 1024 * 1024,
        parse_int(minimum=1),
        "The estimated memory that transactional ids and the partitions of their transactions may take in one broker. "
        "One user may have nine tenths of it.",
    )
    topic_num_partitions: int = setting(
        "transaction.state.log.num.partitions",
        50,
        parse_int(minimum=1, maximum=10_000),
        "The number of partitions of __transaction_state. It takes effect when the topic is created.",
    )
    topic_replication_factor: int | None = setting(
        "transaction.state.log.replication.factor",
        None,
        parse_int(minimum=1, maximum=2**15 - 1),
        "The replication factor of __transaction_state. It takes effect when the topic is created. Default: 3, or "
        "the number of brokers if there are fewer, but see [nodes with both roles](#default-replication-factors).",
    )
    topic_min_isr: int | None = setting(
        "transaction.state.log.min.isr",
        None,
        parse_int(minimum=1, maximum=_INT_MAX),
        "`min.insync.replicas` of __transaction_state. It takes effect when the topic is created. Default: that of "
        "other topics, which is 2 with three replicas.",
    )
    topic_segment_bytes: int = setting(
        "transaction.state.log.segment.bytes",
        8 * 1024 * 1024,
        parse_int(minimum=14, maximum=_INT_MAX),
        "The segment size of __transaction_state. Smaller segments are compacted sooner, so that the log loads "
        "faster. It takes effect when the topic is created.",
    )
    load_buffer_size: int = setting(
        "transaction.state.log.load.buffer.size",
        256 * 1024,
        parse_int(minimum=1, maximum=_INT_MAX),
        "How much a coordinator reads at a time when it loads a partition of __transaction_state. Other requests "
        "wait during each read.",
    )

    @classmethod
    def from_values(cls, values: ConfigValues) -> TransactionConfig:
        """Reads these settings of a file.

        :raises KafkaConfigurationError: they contradict one another.
        """
        given = view(cls, values)
        replicas = given.topic_replication_factor
        min_isr = given.topic_min_isr
        if replicas is not None and min_isr is not None and min_isr > replicas:
            raise KafkaConfigurationError(
                f"transaction.state.log.min.isr={min_isr}: must not be more than "
                f"transaction.state.log.replication.factor={replicas}, or no transaction can begin"
            )
        return build(cls, values)
