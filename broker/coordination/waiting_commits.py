"""Holds transactional offset commits until their transactions end. Pure.

A commit counts from its own place in the log, not from the place of the marker that commits its transaction. Otherwise
a transaction that ends late would take its consumers back behind newer offsets. So a commit that counts drops all
waiting ones of its key that stand before it. When a transaction is committed, those that are left are newer than what
counts.

That is also what a compacted log says: its cleaner keeps the last record of a key that is not aborted.
"""

import sys
from collections.abc import Collection, Hashable, Iterator
from typing import Final

from ...proto.identifiers import ProducerId

LOG_END: Final = sys.maxsize
"""A position behind all others."""


class WaitingCommits[K: Hashable, V]:
    """The last commit of each producer and key. A position is any number that grows from batch to batch."""

    def __init__(self) -> None:
        # Neither has empty inner mappings. Mappings, not sets: the order must be the same in each run.
        self._by_key: dict[K, dict[ProducerId, tuple[int, V]]] = {}
        self._keys: dict[ProducerId, dict[K, None]] = {}

    def __len__(self) -> int:
        """Returns the number of keys."""
        return len(self._by_key)

    def __contains__(self, key: K) -> bool:
        return key in self._by_key

    def __iter__(self) -> Iterator[K]:
        return iter(self._by_key)

    def of(self, key: K) -> Collection[V]:
        """Returns all waiting commits of a key."""
        return [value for _, value in self._by_key.get(key, {}).values()]

    def add(self, producer_id: ProducerId, key: K, position: int, value: V) -> None:
        """Adds a commit to the producer's open transaction."""
        self._by_key.setdefault(key, {})[producer_id] = position, value
        self._keys.setdefault(producer_id, {})[key] = None

    def drop(self, key: K, before: int = LOG_END) -> None:
        """Drops the waiting commits of a key before a position, because a later commit or deletion counts."""
        waiting = self._by_key.get(key)
        if waiting is None:
            return
        for producer_id in [producer for producer, (position, _) in waiting.items() if position < before]:
            self._remove(producer_id, key)

    def _remove(self, producer_id: ProducerId, key: K) -> None:
        waiting = self._by_key[key]
        keys = self._keys[producer_id]
        del waiting[producer_id], keys[key]
        if not waiting:
            del self._by_key[key]
        if not keys:
            del self._keys[producer_id]

    def end(self, producer_id: ProducerId, *, commits: bool) -> list[tuple[K, V]]:
        """Ends the producer's transaction. Returns the commits that count from now on; none if it is aborted."""
        counting: list[tuple[K, V]] = []
        for key in tuple(self._keys.get(producer_id, ())):
            position, value = self._by_key[key][producer_id]
            self._remove(producer_id, key)
            if commits:
                self.drop(key, before=position)
                counting.append((key, value))
        return counting
