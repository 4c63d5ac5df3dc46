"""The commands with which the kit moves time (`testing/moved_time.py`), and the task that keeps it moved.

    time_look     which clients are gone, as far as this broker knows
    time_apply    takes an advance, does what is due by it, and says what is not finished; the kit repeats it
    time_mark     where the logs end: an advance ages the records below
    time_forget   drops all advances

What an advance has not made due becomes due later, by real time, perhaps at another leader or coordinator. So once
there is an advance, the work of `time_apply` is also done every second.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Any, Final

from ....cluster.clock import Clock
from ....cluster.image import MetadataImage
from ....faults.agent.agent import Agent
from ....transport.cancellation import end_tasks
from ...config import BrokerConfig
from ...coordination.shard import ShardState
from ...groups.coordinator import GroupCoordinator
from ...replication.replica_manager import ReplicaManager
from ...shares.partition_manager import SharePartitionManager
from ...transactions.coordinator import TransactionCoordinator
from .advance_files import AdvanceFiles
from .clients import Clients
from .groups import GroupTimeTravel
from .logs import LogTimeTravel
from .shares import ShareTimeTravel
from .transactions import age_transactions

logger = logging.getLogger(__name__)

PERIOD_SECONDS: Final = 1.0


class TimeCommands:
    """One for each broker of a test cluster. Lives on its event loop."""

    def __init__(
        self,
        agent: Agent,
        *,
        config: BrokerConfig,
        clock: Clock,
        image: Callable[[], MetadataImage],
        replicas: ReplicaManager,
        groups: GroupCoordinator,
        transactions: TransactionCoordinator,
        share_manager: SharePartitionManager,
        is_connected: Callable[[int], bool],
    ) -> None:
        self._agent = agent
        self._clock = clock
        self._image = image
        self._coordinators = (groups, transactions)
        self._transactions = transactions
        self._files = AdvanceFiles(agent.control_socket.parent, config.log_dirs[0])
        self._clients = Clients(is_connected, agent.held_requests)
        self._groups = GroupTimeTravel(groups, self._files.advances, self._clients)
        self._logs = LogTimeTravel(replicas, self._files.advances, image, clock, config)
        self._shares = ShareTimeTravel(share_manager)
        self._one_at_a_time = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None
        self._is_stopped = False
        agent.on_request_ended = self._clients.saw
        agent.commands.update(
            time_look=self._look, time_apply=self._apply, time_mark=self._mark, time_forget=self._forget
        )

    def start(self) -> None:
        self._task = asyncio.create_task(self._run(), name="moved-time")

    async def stop(self) -> None:
        """Call it before the logs are closed."""
        async with self._one_at_a_time:
            self._is_stopped = True
            await end_tasks(self._task)

    async def _run(self) -> None:
        while True:
            try:
                self._files.refresh()
                if self._files.advances:
                    await self._apply({})
            except Exception:  # the outermost loop of the task
                logger.exception("moved_time_failed")
            await asyncio.sleep(PERIOD_SECONDS)

    async def _look(self, arguments: dict[str, Any]) -> dict[str, Any]:
        for exchange in tuple(self._agent.exchanges.values()):
            self._clients.saw(exchange.request)
        report = await self._clients.report()
        return {**report, "coordinated": self._groups.members(), **self._progress([])}

    async def _apply(self, arguments: dict[str, Any]) -> dict[str, Any]:
        """Optional arguments: `advance`, and `dead_members` and `dead_producers`, whose time is over in any case."""
        async with self._one_at_a_time:
            if self._is_stopped:
                return self._progress(["it is stopping"])
            if "advance" in arguments:
                self._files.put(advance := arguments["advance"])
                self._shares.apply(advance["began_ms"], advance["duration_ms"])
            dead_members = {(group_id, member_id) for group_id, member_id in arguments.get("dead_members", ())}
            waiting = age_transactions(self._transactions, self._files.advances, arguments.get("dead_producers", ()))
            waiting += await self._groups.end_sessions(dead_members)
            waiting += await self._groups.expire_offsets()
            waiting += await self._logs.apply()
            return self._progress(waiting)

    async def _mark(self, arguments: dict[str, Any]) -> dict[str, Any]:
        async with self._one_at_a_time:
            return {"log_ends": {} if self._is_stopped else self._logs.mark(), **self._progress([])}

    async def _forget(self, arguments: dict[str, Any]) -> None:
        async with self._one_at_a_time:
            self._files.clear()
            self._logs.forget()

    def _progress(self, waiting: list[str]) -> dict[str, Any]:
        """The part of every result that tells the kit whether to ask again."""
        shards = [shard for coordinator in self._coordinators for shard in coordinator.shards()]
        loading = [f"{shard} is being loaded" for shard in shards if shard.state is ShardState.LOADING]
        image = self._image()
        return {
            "now_ms": self._clock.wall_ms(),
            "waiting": [*loading, *waiting],
            "metadata_offset": image.end_offset,
            "unfenced": [broker_id for broker_id, broker in image.brokers.items() if not broker.fenced],
        }
