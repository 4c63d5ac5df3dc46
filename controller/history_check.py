"""Detects that the controllers have older metadata than a broker, and then stops them from deciding (rule 43).

Each broker says how far it has seen the metadata when it looks for the active controller. All of that was committed. So
if this controller has other records there, its quorum has lost some. If its log is only shorter, it may be a follower,
or a leader that was replaced: the quorum is behind only if this controller can still commit an entry afterwards.

The verdict lasts until the process ends. Otherwise a broker that was away, and has seen less, could be elected while
the others are stopped.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final

from ..base.background import start_task
from ..node.problems import Problems
from ..proto.metadata_pb2 import MetadataPosition
from ..proto.problems_pb2 import ProblemKind
from .decisions.state import ControllerState

logger = logging.getLogger(__name__)

BEHIND: Final = (
    "The controllers lack metadata that this broker has seen: they were started from an old copy of their folders, or "
    "have lost data. They decide nothing now, and the brokers keep their records. Stop the controllers, and run "
    "`klamm recover` (see docs/operations/disaster-recovery.md)."
)


class HistoryCheck:
    """Lives on one event loop."""

    def __init__(
        self,
        state: Callable[[], ControllerState],
        problems: Problems,
        commit_barrier: Callable[[], Awaitable[bool]],
        on_behind: Callable[[], None],
    ) -> None:
        """Creates the check.

        `commit_barrier` returns True if this controller leads, and has applied all that was committed before.
        """
        self._state = state
        self._problems = problems
        self._commit_barrier = commit_barrier
        self._on_behind = on_behind
        self._confirming: asyncio.Task[None] | None = None
        self.is_behind = False

    def has_seen(self, broker_id: int, position: MetadataPosition) -> bool:
        """Returns True if this controller has all metadata that the broker has seen, or if the broker is of another
        cluster.
        """
        state = self._state()
        end_offset = state.image.end_offset
        if position.cluster_id != state.image.cluster_id or state.history.contains(position, end_offset):
            return True
        if state.history.contradicts(position, end_offset):
            self._conclude(broker_id, position)
        elif not self.is_behind and (self._confirming is None or self._confirming.done()):
            self._confirming = start_task(self._confirm(broker_id, position), name="confirm-behind")
        return False

    async def stop(self) -> None:
        if self._confirming is not None:
            self._confirming.cancel()
            await asyncio.wait({self._confirming})

    async def _confirm(self, broker_id: int, position: MetadataPosition) -> None:
        if await self._commit_barrier():
            state = self._state()
            if not state.history.contains(position, state.image.end_offset):
                self._conclude(broker_id, position)

    def _conclude(self, broker_id: int, position: MetadataPosition) -> None:
        if self.is_behind:
            return
        self.is_behind = True
        logger.error(
            "controllers_behind broker=%d seen_offset=%d seen_epoch=%d end_offset=%d action=%s",
            broker_id,
            position.end_offset,
            position.controller_epoch,
            self._state().image.end_offset,
            BEHIND,
        )
        self._problems.report(ProblemKind.CONTROLLERS_BEHIND, BEHIND, broker_id=broker_id)
        self._on_behind()
