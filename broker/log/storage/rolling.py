"""What an append does if it needs a new segment.

A roll creates several files, the first one of a log needs a sync of its folder, and its snapshot may hold a hundred
thousand producers. The partitions of a topic also tend to roll at the same moment. So an append that can wait does
not roll at once: it awaits `PartitionLog.prepare_roll`, which does the slow parts beside other work, and is repeated.

An append of compacted records waits in the same way until the state file says that they have gaps.
"""

from collections.abc import Awaitable, Callable
from enum import Enum, auto


class Rolling(Enum):
    """With all but AT_ONCE, a transaction's marker stays in the old segment, and leaves the roll to the next batch."""

    AT_ONCE = auto()
    """Rolls, and blocks if the folder needs a sync. This is for logs that no client waits for."""
    WHEN_PREPARED = auto()
    """Raises `UnpreparedAppend`, unless the roll has been prepared."""
    WHEN_SYNCED = auto()
    """Rolls unless the folder needs a sync. The old segment then grows until that is done in the background."""


class UnpreparedAppend(Exception):
    """Nothing was appended. Await `prepare`, and repeat the append with all its checks."""

    def __init__(self, prepare: Callable[[], Awaitable[None]]) -> None:
        super().__init__()
        self.prepare = prepare
