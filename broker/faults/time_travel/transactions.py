"""Ages transactions and transactional ids."""

from __future__ import annotations

from collections.abc import Container
from typing import TYPE_CHECKING

from ...coordination.shard import ShardState
from ...transactions.coordinator import TransactionCoordinator
from ...transactions.metadata import TransactionMetadata
from .advances import Advances

if TYPE_CHECKING:
    from ...transactions.shard import TransactionShard


def age_transactions(coordinator: TransactionCoordinator, advances: Advances, dead: Container[str]) -> list[str]:
    """Aborts the transactions whose time is over, and those of the ids in `dead`. Forgets ids that are too old.

    Returns what is not finished yet.
    """
    waiting = []
    for shard in coordinator.shards():
        for entry in tuple(shard.entries.values()) if shard.state is ShardState.ACTIVE else ():
            transaction, metadata = entry.machine, entry.machine.metadata
            if metadata is None:
                waiting.append(f"the expiry of the transactional id {entry.key} is not replicated")
            elif (entry.key in dead and metadata.started_ms is not None) or _is_due(metadata, shard, advances):
                now_ms = shard.clock.monotonic_ms()
                transaction.hurry(now_ms)
                shard.carry_out(entry, transaction, transaction.tick(now_ms))
                waiting.append(f"the transactional id {entry.key} is still in the state {metadata.state.title}")
    return waiting


def _is_due(metadata: TransactionMetadata, shard: TransactionShard, advances: Advances) -> bool:
    if metadata.started_ms is None and not metadata.state.is_prepare:
        since_ms, limit_ms = metadata.updated_ms, shard.context.transactions.expiration_ms
        added_ms = advances.for_stored(since_ms)
    else:
        since_ms = metadata.started_ms or metadata.updated_ms
        limit_ms = 0 if metadata.state.is_prepare else metadata.timeout_ms  # its end must be stored, to be aged
        added_ms = advances.for_transaction(since_ms)
    return added_ms > 0 and shard.clock.wall_ms() - since_ms + added_ms >= limit_ms
