"""Reports transactions that stay open for longer than any producer may ask for, so that no coordinator is ending them.

Every replica measures the time, and so it does not begin again when the leader changes. Only the leader reports it. The
timestamps of records are of no use here, because producers choose them.
"""

from typing import Final

from ...base.turns import in_turns
from ...node.problems import Finding
from ...node.process.time_slice import TimeSlice
from ...proto.identifiers import TopicIdPartition
from ...proto.problems_pb2 import ProblemKind
from ..replication.partitions import Partitions
from .stalls import duration_text

HANGING_SHOWN_MAX: Final = 20


class TransactionWatch:
    """Lives on the broker's event loop.

    :param timeout_ms_max: the broker's transaction.max.timeout.ms
    """

    def __init__(self, partitions: Partitions, timeout_ms_max: int) -> None:
        self._partitions = partitions
        self._timeout_ms_max = timeout_ms_max
        # When each partition's oldest open transaction was first seen, by the partition and its first offset.
        self._since_ms: dict[tuple[TopicIdPartition, int], int] = {}

    async def check(self, now_ms: int) -> list[Finding]:
        """Looks at each replica once."""
        message = (
            f"A transaction has been open for over {duration_text(self._timeout_ms_max)}, which is longer than "
            "transaction.max.timeout.ms allows. Consumers with read_committed cannot read past it. Run "
            "`klamm transactions find-hanging`, which shows how to abort it."
        )
        since_ms = {}
        findings = []
        time_slice = TimeSlice()
        for partition in tuple(self._partitions.by_key.values()):
            first_offset = partition.log.first_open_offset
            if first_offset is not None and not partition.config.klamm_copy_of:  # a copy's source ends it
                key = (partition.topic_id_partition, first_offset)
                since_ms[key] = self._since_ms.get(key, now_ms)
                if partition.leader is not None and now_ms - since_ms[key] > self._timeout_ms_max:
                    findings.append(Finding(ProblemKind.TRANSACTION_HANGS, message, *partition.log.topic_partition))
            await time_slice.pause()
        self._since_ms = since_ms
        return in_turns(findings, "topic")[:HANGING_SHOWN_MAX]
