"""The transactional ids of one partition of __transaction_state, in one leader epoch of this broker.

The base class (`coordination/shard.py`) loads and writes them, and runs their timers. This class sends their markers.
"""

import logging
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, override

from ...proto.errors import ErrorCode
from ...proto.identifiers import TopicId
from ...proto.records.transaction_marker import TransactionMarker
from ..coordination.ledger import PARSED_FACTOR
from ..coordination.shard import Entry, Shard, ShardContext
from ..coordination.state_log import StateLog
from ..replication.transactions.verification import AddedPartition
from .decisions import Request, TransactionContext
from .replay import TransactionReplay
from .requests import AddPartitionsRequest, InitProducerIdRequest, MarkerDelivery, MarkerSender
from .transaction import Transaction

logger = logging.getLogger(__name__)

type TransactionEntry = Entry[Transaction]

_PARTITION_BYTES: Final = 4 * PARSED_FACTOR


@dataclass(slots=True, kw_only=True)
class TransactionShardContext(ShardContext):
    """What all shards of a broker's transaction coordinator share."""

    transactions: TransactionContext
    markers: MarkerSender


class TransactionShard(Shard[Transaction]):
    """The transactional ids of one partition of __transaction_state."""

    def __init__(self, log: StateLog, topic_id: TopicId, context: TransactionShardContext, lossy_epoch: int) -> None:
        super().__init__(log, topic_id, context)
        self._lossy_epoch = lossy_epoch
        self.context: TransactionShardContext = context
        self._deliveries: dict[str, MarkerDelivery] = {}  # by transactional id
        self.committing: dict[str, Transaction] = {}  # it may have some that have ended since

    @override
    def new_replay(self) -> TransactionReplay:
        return TransactionReplay(str(self), self._lossy_epoch)

    @override
    def take_over(self, replay: TransactionReplay) -> Iterator[None]:
        """Adds the loaded transactions to the shard.

        The first tick of each transaction in a Prepare state, which comes at once, sends its markers.
        """
        for transactional_id, metadata in replay.found.items():
            now_ms = self.clock.monotonic_ms()
            self.add(transactional_id, Transaction(transactional_id, self.context.transactions, now_ms, metadata))
            yield

    def admits(self, request: Request) -> bool:
        """Returns False if the request adds an id or partitions beyond its user's share."""
        entry = self.entries.get(request.transactional_id)
        if isinstance(request, InitProducerIdRequest):
            return entry is not None or self.has_room_for(request.transactional_id, request.user)
        if entry is None or not isinstance(request, AddPartitionsRequest) or request.verify_only:
            return True
        metadata = entry.machine.metadata
        added = set(request.partitions).difference(() if metadata is None else metadata.partitions)
        return self.context.memory.allows(entry.account, _PARTITION_BYTES * len(added), entry.user)

    def entry_of(self, transactional_id: str, user: str) -> TransactionEntry:
        """Returns the entry of the id, made if need be."""
        entry = self.entries.get(transactional_id)
        if entry is not None:
            self.act_for(entry, user)
            return entry
        now_ms = self.clock.monotonic_ms()
        return self.add(transactional_id, Transaction(transactional_id, self.context.transactions, now_ms), user)

    @override
    def add(self, key: str, machine: Transaction, user: str = "") -> TransactionEntry:
        if machine.is_committing:
            self.committing[key] = machine
        return super().add(key, machine, user)

    @override
    def decided(self, entry: TransactionEntry) -> None:
        if not self.holds(entry):
            return
        if entry.machine.is_committing:
            self.committing[entry.key] = entry.machine
        else:
            self.committing.pop(entry.key, None)
        if entry.machine.is_gone:
            self.remove(entry)
        else:
            self._tell_added(entry)
            self._send_markers(entry)

    @override
    def remove(self, entry: TransactionEntry) -> None:
        if self.holds(entry):
            delivery = self._deliveries.pop(entry.key, None)
            if delivery is not None:
                delivery.cancel()
        super().remove(entry)

    def _tell_added(self, entry: TransactionEntry) -> None:
        newly_added = entry.machine.take_added()
        if newly_added is not None:
            producer, partitions = newly_added
            added = AddedPartition(*producer, self.log.leader_epoch, entry.last_end_offset)
            self.context.markers.tell_added(added, partitions)

    def _send_markers(self, entry: TransactionEntry) -> None:
        markers = entry.machine.take_markers()
        if markers is None:
            return

        def written(error: ErrorCode) -> None:
            self.context.guard(lambda: self._markers_written(entry, error))

        self._deliveries[entry.key] = self.context.markers.send(
            entry.key,
            TransactionMarker(*markers.producer, self.log.leader_epoch, markers.commits, _number_of_decision(entry)),
            markers.transaction_version,
            markers.partitions,
            written,
        )

    def _markers_written(self, entry: TransactionEntry, error: ErrorCode) -> None:
        if self.closed or not self.holds(entry):
            return
        self._deliveries.pop(entry.key, None)
        if error is not ErrorCode.NONE:
            logger.warning("markers_refused partition=%s transactional_id=%r error=%s", self, entry.key, error.name)
        transaction = entry.machine
        self.carry_out(entry, transaction, transaction.markers_written(error, self.clock.monotonic_ms()))


def _number_of_decision(entry: TransactionEntry) -> int:
    """Returns `TransactionMarker.decision`: the end of the transactional id's last batch, which has the decision.

    One that this coordinator has found in the log gets 1. All of its own are behind that, and have higher numbers.
    """
    return max(entry.last_end_offset, 1)
