"""The test kit's commands for time travel (`testing/moved_time.py`), and the task that keeps applying it.

    time_look     which clients are gone, as far as this broker knows
    time_apply    takes an advance, does what is due by it, and says what is not finished; the kit repeats it
    time_mark     where the logs end: an advance ages the records below
    time_forget   drops all advances

Something that has not expired after an advance may expire as real time passes, perhaps at another leader or
coordinator. So once there is an advance, the work of `time_apply` is also done every second.
"""

import asyncio
import json
import logging
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from ....base.background import keep_running
from ....base.clock import Clock
from ....cluster.image import MetadataImage
from ....faults.agent.agent import Agent
from ....faults.messages import ADVANCES_FILE
from ....transport.cancellation import end_tasks
from ...coordination.shard import ShardState
from ...delays.movers import Movers
from ...groups.coordinator import GroupCoordinator
from ...replication.replica_manager import ReplicaManager
from ...settings.config import BrokerConfig
from ...shares.job_holds import JobHolds
from ...shares.partition_manager import SharePartitionManager
from ...shares.tombstone_holds import TombstoneHolds
from ...transactions.coordinator import TransactionCoordinator
from ...transactions.metadata import TransactionMetadata
from .advances import Advance, Advances, added_below
from .clients import Clients
from .groups import GroupTimeTravel
from .logs import LogTimeTravel

if TYPE_CHECKING:
    from ...shares.partition_manager import SharePartitionManager
    from ...transactions.shard import TransactionShard
    from ..bucket import BucketCommands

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
        job_holds: JobHolds,
        tombstone_holds: TombstoneHolds,
        movers: Movers,
        is_connected: Callable[[int], bool],
        bucket: BucketCommands | None,
    ) -> None:
        self._agent = agent
        self._clock = clock
        self._image = image
        self._coordinators = (groups, transactions)
        self._transactions = transactions
        self._files = AdvanceFiles(agent.control_socket.parent, config.log_dirs[0])
        self._clients = Clients(is_connected, agent.held_requests)
        self._groups = GroupTimeTravel(groups, self._files.advances, self._clients)
        self._logs = LogTimeTravel(replicas, self._files.advances, image, clock, config, job_holds, bucket)
        tombstone_holds.age_commits(self._files.advances.first_stored_since)
        self._shares = ShareTimeTravel(share_manager)
        self._delays = DelayTimeTravel(movers, self._files.advances)
        self._one_at_a_time = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None
        self._is_stopped = False
        agent.on_request_ended = self._clients.saw
        agent.commands.update(
            time_look=self._look, time_apply=self._apply, time_mark=self._mark, time_forget=self._forget
        )

    def start(self) -> None:
        self._task = keep_running(self._run, name="moved-time")

    async def stop(self) -> None:
        """Stops applying moved time. Call it before the logs are closed."""
        async with self._one_at_a_time:
            self._is_stopped = True
            await end_tasks(self._task)

    async def _run(self) -> None:
        while True:
            self._files.refresh()
            if self._files.advances:
                await self._apply({})
            await asyncio.sleep(PERIOD_SECONDS)

    async def _look(self, arguments: dict[str, Any]) -> dict[str, Any]:
        for exchange in tuple(self._agent.exchanges.values()):
            self._clients.saw(exchange.request)
        report = await self._clients.report()
        return {
            **report,
            "coordinated": self._groups.members(),
            "sessions": self._groups.sessions(),
            "is_rebalancing": self._groups.is_rebalancing(),
            "transactions": open_transactions(self._transactions),
            "monotonic_s": self._clock.monotonic_ms() / 1000,
            **self._progress([]),
        }

    async def _apply(self, arguments: dict[str, Any]) -> dict[str, Any]:
        """Expires all that is due, and returns the progress.

        Optional arguments: `advance`, and `dead_members` and `dead_producers`, whose time is over in any case.
        """
        async with self._one_at_a_time:
            if self._is_stopped:
                return self._progress(["it is stopping"])
            if "advance" in arguments:
                self._files.put(advance := arguments["advance"])
                self._shares.apply(advance["began_ms"], advance["duration_ms"])
            dead_members = {(group_id, member_id) for group_id, member_id in arguments.get("dead_members", ())}
            waiting = age_transactions(self._transactions, self._files.advances, arguments.get("dead_producers", {}))
            waiting += await self._groups.end_sessions(dead_members)
            waiting += await self._groups.expire_offsets(is_advancing=bool(arguments))
            waiting += self._shares.unfinished() + self._delays.apply()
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
        """Returns the part of every result that tells the kit whether to ask again."""
        shards = [shard for coordinator in self._coordinators for shard in coordinator.shards()]
        loading = [f"{shard} is being loaded" for shard in shards if shard.state is ShardState.LOADING]
        image = self._image()
        return {
            "now_ms": self._clock.wall_ms(),
            "waiting": [*loading, *waiting],
            "metadata_offset": image.end_offset,
            "unfenced": [broker_id for broker_id, broker in image.brokers.items() if not broker.fenced],
        }


class ShareTimeTravel:
    """Ages the locks and retry pauses of share groups. They end with the leadership, so each is aged only once."""

    def __init__(self, share_manager: SharePartitionManager) -> None:
        self._share_manager = share_manager
        self._last_began_ms = 0

    def apply(self, began_ms: int, duration_ms: int) -> None:
        """Ages the share partitions once for each advance, although the kit repeats it until it is complete."""
        if began_ms <= self._last_began_ms:
            return
        self._last_began_ms = began_ms
        # These locks would have been renewed if the time had really passed.
        spared_members = {
            member.member_id
            for member in self._share_manager.members
            if member.gateway is not None and member.gateway.renews_locks()
        }
        for led in tuple(self._share_manager.partitions):
            if led.state.core is not None:
                led.state.core.age(duration_ms, self._share_manager.context.clock.monotonic_ms(), spared_members)
                led.changed()

    def unfinished(self) -> list[str]:
        """Describes the partitions whose released jobs are still being copied.

        A copy that reached the ladder after the logs were marked would not be aged.
        """
        busy = [led for led in self._share_manager.partitions if led.postponer.task and not led.postponer.problem]
        return [f"{led.partition}: its released jobs are being copied" for led in busy]


class DelayTimeTravel:
    """Has every aged record of an inbox or a ladder moved at once. Its copy is due that much sooner, and is not aged.

    Nothing moves while an advance marks the logs, or it would miss a record on its way, or age one twice.
    """

    def __init__(self, movers: Movers, advances: Advances) -> None:
        self._movers = movers
        movers.skipped_ms = lambda partition, end_offset: added_below(advances.of_log(str(partition)), end_offset)
        movers.is_paused = lambda: advances.is_marking

    def apply(self) -> list[str]:
        """Returns what is not finished. Nobody waits for a mover that is stuck: the status shows it."""
        movers = self._movers
        waiting = []
        for mover in movers.all:
            partition = movers.partitions.get(mover.topic, mover.name.partition)
            start = 0 if partition is None else partition.log.log_start_offset
            is_aged = partition is not None and start < partition.last_stable_offset
            is_aged = is_aged and not movers.is_paused() and movers.skipped_ms(mover.name, start + 1) > 0
            if is_aged:
                mover.wake()
            if (is_aged or mover.is_moving) and not mover.is_stuck:
                waiting.append(f"{mover.topic}-{mover.name.partition}: its delayed records are being moved")
        return waiting


def age_transactions(coordinator: TransactionCoordinator, advances: Advances, dead: Mapping[str, int]) -> list[str]:
    """Aborts the transactions whose time is over, and those of the ids in `dead`. Forgets ids that are too old.

    `dead` has a timestamp for each id. A transaction that began later belongs to a successor, and stays open.
    Returns what is not finished yet.
    """
    waiting = []
    for shard in coordinator.shards():
        for entry in tuple(shard.entries.values()) if shard.state is ShardState.ACTIVE else ():
            transaction = entry.machine
            metadata = entry.machine.metadata
            if metadata is None:
                waiting.append(f"the expiry of the transactional id {entry.key} is not replicated")
            elif _began_by(metadata, dead.get(entry.key, -1)) or _is_due(metadata, shard, advances):
                now_ms = shard.clock.monotonic_ms()
                transaction.hurry(now_ms)
                shard.carry_out(entry, transaction, transaction.tick(now_ms))
                waiting.append(f"the transactional id {entry.key} is still in the state {metadata.state.title}")
    return waiting


def open_transactions(coordinator: TransactionCoordinator) -> list[tuple[str, int, int, int]]:
    """Returns the transactional id, start timestamp, timeout and producer id of each transaction that has not ended."""
    return [
        (entry.key, metadata.started_ms, metadata.timeout_ms, metadata.producer_id)
        for shard in coordinator.shards()
        for entry in shard.entries.values()
        if (metadata := entry.machine.metadata) is not None and metadata.started_ms is not None
    ]


def _began_by(metadata: TransactionMetadata, timestamp_ms: int) -> bool:
    return metadata.started_ms is not None and metadata.started_ms <= timestamp_ms


def _is_due(metadata: TransactionMetadata, shard: TransactionShard, advances: Advances) -> bool:
    if metadata.started_ms is None and not metadata.state.is_prepare:
        since_ms = metadata.updated_ms
        limit_ms = shard.context.transactions.expiration_ms()
        added_ms = advances.for_stored(since_ms)
    else:
        since_ms = metadata.started_ms or metadata.updated_ms
        limit_ms = 0 if metadata.state.is_prepare else metadata.timeout_ms  # its end must be stored, to be aged
        added_ms = advances.for_transaction(since_ms)
    return added_ms > 0 and shard.clock.wall_ms() - since_ms + added_ms >= limit_ms


class AdvanceFiles:
    """Keeps the advances in files, so that they hold for a broker that restarts, or was down or paused at the time.

    All brokers share one file beside the control socket. That file is removed when the whole cluster stops, so each has
    a copy in its log folder, too. Neither is synced: a test cluster need not survive a power failure.
    """

    def __init__(self, shared_folder: Path, own_folder: Path) -> None:
        self.advances = Advances()
        self._shared = shared_folder / ADVANCES_FILE
        self._own = own_folder / ADVANCES_FILE
        self._values: dict[str, Any] = {}  # as in the files: the advances as JSON, by the time at which they began
        self._version: tuple[int, int] | None = None  # of the shared file, when it was last read
        with suppress(FileNotFoundError, ValueError):
            self._take(json.loads(self._own.read_bytes()))
        self.refresh()

    def refresh(self) -> None:
        """Takes up what other brokers have written."""
        with suppress(FileNotFoundError, ValueError):
            status = self._shared.stat()
            if (status.st_ino, status.st_mtime_ns) != self._version:
                self._version = (status.st_ino, status.st_mtime_ns)
                values = json.loads(self._shared.read_bytes())
                if values != self._values:
                    self._take(values)
                    self._write(self._own)

    def put(self, advance: dict[str, Any]) -> None:
        """Adds an advance, or replaces an earlier step of it."""
        self.refresh()
        self._store({**self._values, str(advance["began_ms"]): advance})

    def clear(self) -> None:
        self.refresh()
        self._store({})

    def _store(self, values: dict[str, Any]) -> None:
        if values != self._values:
            self._take(values)
            self._write(self._shared)
            self._write(self._own)

    def _take(self, values: dict[str, Any]) -> None:
        self._values = values
        self.advances.replace(map(Advance.from_json, values.values()))

    def _write(self, path: Path) -> None:
        new = path.with_name(f"{ADVANCES_FILE}.{os.getpid()}")
        new.write_text(json.dumps(self._values))
        new.replace(path)
