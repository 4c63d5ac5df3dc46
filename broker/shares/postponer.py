"""Moves the released jobs of one share partition into the ladder, where they wait until they are due (rule D5).

The original job becomes final only after its copy is committed. Until then it is stored like any other paused job, so a
new leader delivers it again. A job that cannot be copied waits in this leader's memory instead.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from ...cluster.delay_topics import retry_ladder
from ...node.clocks.confirmed_clock import majority_wall_ms
from ...proto.errors import ErrorCode, KafkaError
from ...proto.identifiers import TopicIdPartition
from ...proto.records.batch import RETRY_FLAG
from ..delays.ladder import STEP_BYTES, batch_of, level_for
from ..delays.retry_copy import BYTES_MAX, origin_of, retry_body
from .authors import requester_for
from .share_reader import Jobs, read_copies

if TYPE_CHECKING:
    from ...cluster.image import TopicImage
    from ..replication.partition import Partition
    from .context import ShareContext
    from .leased_state import LeasedState
    from .share_partition import SharePartition

logger = logging.getLogger(__name__)

RETRY_SECONDS: Final = 1.0
_TIMEOUT_MS: Final = 5_000
_FRAME_BYTES: Final = 100
"""An upper bound for the bytes that a batch with a single record adds to that record's body."""


class _Retry(NamedTuple):
    """The state that is written into the copy of a job."""

    attempts: int
    due_ms: int  # wall time


class Postponer:
    """Copies postponed jobs in the background. Call `start` after each change of the share partition."""

    def __init__(
        self,
        context: ShareContext,
        group_id: str,
        partition: Partition,
        state: LeasedState,
        on_change: Callable[[], None],
        on_problem: Callable[[Partition], None],
    ) -> None:
        self._context = context
        self._group_id = group_id
        self._partition = partition
        self._state = state
        self._on_change = on_change
        self._on_problem = on_problem
        self._timeout_ms = int(_TIMEOUT_MS * context.timeout_factor)
        self.task: asyncio.Task[None] | None = None
        # Acknowledgements whose response waits for the next attempt to copy, each with the offsets that it delays.
        self.waiting: list[tuple[asyncio.Future[ErrorCode], list[int]]] = []
        self.problem = ""

    def close(self) -> None:
        """Stops copying, and forgets the owner, which refers to this object."""
        self._on_change = lambda: None
        if self.task is not None:
            self.task.cancel()

    def ladder(self) -> TopicImage | None:
        """Returns the topic's ladder, or None if it has none or this group may not use it."""
        topic = self._partition.topic
        ladder = retry_ladder(self._context.image(), topic)
        if ladder is None or self._context.retry_refusal(self._group_id, topic):
            return None
        return ladder

    def start(self) -> None:
        core = self._state.core
        if self.task is None and core is not None and (core.postponed or self.waiting):
            self.task = self._context.spawn(self._run())

    async def _run(self) -> None:
        try:
            while (core := self._state.core) is not None and (core.postponed or self.waiting):
                waiting = self.waiting
                self.waiting = []
                errors: dict[int, ErrorCode] = {}
                self._show(await self._copy_all(core, errors))
                for future, offsets in waiting:
                    error = next((errors[offset] for offset in offsets if offset in errors), ErrorCode.NONE)
                    self._state.decide(future, error)
                self._on_change()
                await asyncio.sleep(RETRY_SECONDS if self.problem else 0)
        finally:
            self.task = None
            self._show("")

    async def _copy_all(self, core: SharePartition, errors: dict[int, ErrorCode]) -> str:
        """Tries once to copy the postponed jobs.

        Adds an entry to `errors` for each offset that is not copied. Returns the reason why some jobs must be tried
        again, or "" if none must.
        """
        clock = self._context.clock
        levels: defaultdict[int, dict[int, _Retry]] = defaultdict(dict)  # by level, and then by offset
        now_ms = clock.monotonic_ms()
        wall_ms = majority_wall_ms(clock) + 1  # both clocks are rounded down, and no job may be early
        for first, last, status in tuple(core.postponed):
            left_ms = status.due_ms - now_ms
            if left_ms <= 0:
                core.end_postponing(first, last, is_copied=False)
            else:
                retry = _Retry(status.delivery_count, wall_ms + left_ms)
                levels[level_for(left_ms)].update(dict.fromkeys(range(first, last + 1), retry))
        problems = await asyncio.gather(*(self._copy(core, level, jobs, errors) for level, jobs in levels.items()))
        return max(problems, default="")  # picks any problem that is not empty

    async def _copy(
        self, core: SharePartition, level: int, jobs: dict[int, _Retry], errors: dict[int, ErrorCode]
    ) -> str:
        """Copies jobs into one level of the ladder. Returns the reason for a failure, or "" on success.

        `jobs` has the attempts and the due time for each offset, in ascending order of offsets.
        """
        context = self._context
        partition = self._partition
        image = context.image()
        ladder = self.ladder()
        author = context.settings(self._group_id).retry_author
        config = image.topic_config(partition.topic)
        bytes_max = min(config.batch_bytes_max, config.max_decompressed_message_bytes, BYTES_MAX)
        read = Jobs({})
        bodies: dict[int, bytes] = {}
        size_bytes = 0
        last_offset = max(jobs)
        errors.update(dict.fromkeys(jobs, ErrorCode.REQUEST_TIMED_OUT))
        try:
            for offset, (attempts, due_ms) in jobs.items():
                if offset not in read.records:
                    read = await read_copies(
                        context.forwarder, partition, offset, last_offset, self._timeout_ms, requester_for(author)
                    )
                body = None
                if not isinstance(job := read.records[offset], str):
                    origin = None  # with a wrong generation, the copy could later pass for an outdated one
                    if core.retry_fence is not None:
                        origin = origin_of(job, core.retry_fence.generation, is_retry=offset in read.retry_offsets)
                    body = retry_body(job, self._group_id, attempts, due_ms, origin)
                if ladder is None or body is None or len(body) + _FRAME_BYTES > bytes_max:
                    errors[offset] = ErrorCode.INVALID_RECORD
                elif not context.replicas.admit_retry(partition.topic, len(body)):
                    errors[offset] = ErrorCode.POLICY_VIOLATION
                else:
                    bodies[offset] = body
                    size_bytes += len(body)
                if offset not in bodies:
                    core.end_postponing(offset, offset, is_copied=False)
                if ladder is not None and bodies and (size_bytes >= STEP_BYTES or offset == last_offset):
                    target = TopicIdPartition(ladder.topic_id, min(level, len(ladder.partitions) - 1))
                    batch = batch_of(list(bodies.values()), context.clock.wall_ms(), RETRY_FLAG)
                    admitted = await context.authors.admit(author, batch, bytes_max)
                    await context.forwarder.append(target, admitted, self._timeout_ms, flush=True)
                    for copied in bodies:
                        del errors[copied]
                        core.end_postponing(copied, copied, is_copied=True)
                    bodies = {}
                    size_bytes = 0
        except KafkaError as error:
            return f"Copying released jobs to the ladder has failed: {error}"
        return ""

    def _show(self, problem: str) -> None:
        if problem != self.problem:
            self.problem = problem
            if problem:
                logger.warning("released_jobs_wait group=%r partition=%s: %s", self._group_id, self._partition, problem)
            self._on_problem(self._partition)
