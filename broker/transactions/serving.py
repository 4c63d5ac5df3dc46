"""What the coordinator needs only once a client uses a transactional id: shards, and the rules of transactions.

It imports them through this module, which can wait for its first use (`cluster/process/deferred_import.py`).
"""

from .decisions import EPOCH_BUMPS, TransactionContext, refused
from .shard import TransactionShard, TransactionShardContext

__all__ = ["EPOCH_BUMPS", "TransactionContext", "TransactionShard", "TransactionShardContext", "refused"]
