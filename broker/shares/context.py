"""The services and counters that all share partitions and members of one broker have in common."""

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final

from ...base.background import keep_running, start_task
from ...node.process.bounded_log import BoundedLog
from ...node.process.eager_start import start_eagerly
from ...proto.identifiers import USUAL_BATCH_BYTES_MAX
from ...transport.cancellation import end_tasks
from ..coordination.metadata_refresh import MetadataRefresh
from .authors import Authors
from .sliced_batches import SlicedBatches
from .state_writer import StateWriter

if TYPE_CHECKING:
    from ...base.clock import Clock
    from ...cluster.group_settings import GroupSettings
    from ...cluster.image import MetadataImage
    from ..coordination.state_topic import Submit
    from ..peers.forwarder import Forwarder
    from ..replication.replica_manager import ReplicaManager
    from ..security.authorizer import Authorizer
    from ..security.client_quotas import ClientQuotas
    from .delivery import AcknowledgeType
    from .stored_state import StateStore

logger = logging.getLogger(__name__)

_HAND_OVER_SECONDS: Final = 0.1
"""How long a large response counts against the memory limit here. After that, its listener counts it."""


class ShareContext:
    """One per broker."""

    def __init__(
        self,
        *,
        replicas: ReplicaManager,
        store: StateStore,
        forwarder: Forwarder,
        submit: Submit,
        authorizer: Authorizer,
        quotas: ClientQuotas,
        settings: Callable[[str], GroupSettings],
        image: Callable[[], MetadataImage],
        clock: Clock,
        on_fatal: Callable[[Exception], None],
    ) -> None:
        """Collects what the share partitions of a broker need.

        `settings` returns the same object for a group until they change. `on_fatal` is called after a bug. `forwarder`
        writes dead letters, `submit` creates their topics, and `authorizer` checks who may ask for that.
        """
        self._on_fatal = on_fatal
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._log = BoundedLog(logger)
        self.replicas = replicas
        self.timeout_factor = replicas.partitions.config.timeout_factor
        self.store = store
        self.forwarder = forwarder
        self.submit = submit
        self.authors = Authors(authorizer, quotas)
        self.settings = settings
        self.image = image
        self.clock = clock
        self.metadata_refresh = MetadataRefresh(image, submit)
        self.writer = StateWriter(store, self._start)
        self.sliced_batches = SlicedBatches()
        # The numbers of records since the broker started.
        self.acknowledged: Counter[AcknowledgeType] = Counter()
        self.expired_locks = 0
        self.granted_claims = 0
        self.refused_claims = 0
        self.dropped = 0

    def retry_refusal(self, group_id: str, topic: str) -> str | None:
        """Returns why a group may not use the ladder of a topic, or None if it may."""
        return self.authors.retry_refusal(group_id, self.settings(group_id), topic)

    def report_dropped(self, group_id: str, partition: str, count: int) -> None:
        """Reports records that were archived without a dead letter. Only this report distinguishes them from accepted
        ones.
        """
        self.dropped += count
        message = "jobs_dropped group=%r partition=%s count=%d: the group discards failed jobs"
        self._log.warning(message, group_id, partition, count)

    def count_response(self, size_bytes: int) -> None:
        """Counts a large response at once, so that members served in the same moment do not each read a large batch."""
        if size_bytes > USUAL_BATCH_BYTES_MAX:
            key = object()
            responses = self.replicas.large_responses
            responses.hold(key, size_bytes, lambda: None)
            asyncio.get_running_loop().call_later(_HAND_OVER_SECONDS, responses.release, key)

    async def cancel_tasks(self) -> None:
        await end_tasks(*self._tasks)

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Runs `work` in a task, until it ends or `cancel_tasks` is called.

        An error stops the broker, because the state of jobs in its memory may no longer match the stored one.
        """
        return self._keep(start_task(work, name="share-partitions", on_fatal=self._on_fatal))

    def write_dead_letters(self, write_all: Callable[[], Awaitable[None]]) -> asyncio.Task[None]:
        """Runs `write_all` in a task like `spawn`, but calls it again after an error."""
        return self._keep(keep_running(write_all, name="dead-letters", on_fatal=self._on_fatal))

    def _keep(self, task: asyncio.Task[None]) -> asyncio.Task[None]:
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            rest = start_eagerly(work)
        except Exception as error:  # outermost, as if it had been a task
            logger.critical("share_task_failed", exc_info=error)
            self._on_fatal(error)
        else:
            if rest is not None:
                self.spawn(rest)
