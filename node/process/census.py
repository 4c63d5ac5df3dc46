"""Counts what a process holds: its tasks, its blocks of memory and the entries of its tables.

A node logs this on SIGUSR1. Compare two such lines to find a leak.
"""

import asyncio
import logging
import sys
from collections import Counter, deque
from collections.abc import Iterable, Sized
from functools import cache
from typing import Final

from .garbage import all_objects

logger = logging.getLogger(__name__)

KINDS_MAX: Final = 20
TABLES_MAX: Final = 60
_TABLES: Final = (dict, set, frozenset, list, tuple, deque)


def log_census() -> None:
    """Logs the census of this process. That blocks it for about as long as a full garbage collection."""
    kinds = [getattr(task.get_coro(), "__qualname__", "?") for task in asyncio.all_tasks()]
    counts = census(kinds, sys.getallocatedblocks())
    logger.info("census %s tables=%s", counts, _largest(table_sizes(all_objects()), TABLES_MAX))


def census(kinds: Iterable[str], allocated_blocks: int) -> str:
    """Returns a line such as `tasks=3 blocks=81234 kinds=Fetcher.run:2,serve:1`.

    The most frequent kinds come first, and the rest are counted together.

    `kinds` has the qualified name of each task's coroutine; `allocated_blocks` comes from `sys.getallocatedblocks`.
    """
    counted = Counter(kinds)
    return f"tasks={counted.total()} blocks={allocated_blocks} kinds={_largest(counted, KINDS_MAX)}"


def table_sizes(objects: Iterable[object]) -> Counter[str]:
    """Returns the number of entries in each `Class.attribute` that is a collection, summed over Klamm's `objects`."""
    sizes: Counter[str] = Counter()
    for owner in objects:
        kind: type = type(owner)
        if (slots := _slots(kind)) is not None:
            for name in (*slots, *getattr(owner, "__dict__", ())):
                table: Sized | None = getattr(owner, name, None)
                if isinstance(table, _TABLES) and table:
                    sizes[f"{kind.__name__}.{name}"] += len(table)
    return sizes


@cache
def _slots(kind: type) -> tuple[str, ...] | None:
    """Returns the attributes that instances do not keep in a `__dict__`; None if the class is not Klamm's."""
    if not str(kind.__module__).startswith("klamm.") or issubclass(kind, type):
        return None
    names = (name for base in kind.__mro__ for name in getattr(base, "__slots__", ()))
    return tuple(set(names) - {"__dict__"})


def _largest(counts: Counter[str], shown_max: int) -> str:
    ordered = sorted(counts.items(), key=lambda counted: (-counted[1], counted[0]))
    words = [f"{name}:{count}" for name, count in ordered[:shown_max]]
    if rest := sum(count for _, count in ordered[shown_max:]):
        words.append(f"others:{rest}")
    return ",".join(words)
