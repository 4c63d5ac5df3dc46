"""Keeps a share consumer in its group: chooses a broker, and joins again when the stream ends or should be replaced.

Any broker can hold the stream, but one that leads a partition of the topics saves a hop between brokers.
"""

import asyncio
import logging
import math
import uuid
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from ...base.background import start_task
from ...proto import records_pb2 as pb
from ...proto.broker_pb2 import MetadataRequest
from ...proto.errors import (
    ErrorCode,
    IllegalStateError,
    KafkaError,
    KafkaTimeoutError,
    LeaderNotAvailableError,
    NodeNotReadyError,
    error_for,
)
from ...proto.share_offsets_pb2 import DescribeShareGroupOffsetsRequest, SharePartitionOffsets
from ...transport.cancellation import end_tasks
from ..network.backoff import client_backoff
from ..network.cluster_client import ClusterClient
from ..network.coordinator import CoordinatorClient
from ..network.transport import call, is_refusal
from ..structs import BrokerAddress
from .config import ShareConsumerConfig
from .job_stream import JobStream
from .share_core import CLAIMED_MS

logger = logging.getLogger(__name__)

_CHECK_LEADERS_MS: Final = 5_000
_ATTEMPT_MS: Final = 10_000
"""After this time, another broker is tried."""
_STABLE_S: Final = 1.0
"""A stream that ends sooner counts as a failed attempt. Also the pause after an error that a retry will not fix."""
_TIMEOUT_MS_MAX: Final = 2**62
"""A longer `job_timeout_ms` does not fit into a subscription, and counts as none."""

type SetUpQueue = Callable[[ShareConsumerConfig, ClusterClient, Sequence[str]], Awaitable[None]]
"""Is called with the topics before the first join, if the group has no start offsets, and again with those of them
that are created later."""


class Membership:
    """Lives on one event loop. `on_joined` gets each new stream, and returns the task that runs it."""

    def __init__(
        self,
        config: ShareConsumerConfig,
        set_up_queue: SetUpQueue,
        on_joined: Callable[[JobStream], asyncio.Task[KafkaError]],
        on_refused: Callable[[KafkaError], None],
    ) -> None:
        self._config = config
        self._set_up_queue = set_up_queue
        self._is_queue_checked = False
        self._late_topics: set[str] = set()  # did not exist when the queue was set up
        self._on_joined = on_joined
        self._on_refused = on_refused
        self._cluster = ClusterClient(config)
        self._goal = f"to join the share group {config.group_id!r}"
        self._backoff = client_backoff(self._cluster.random, initial_ms=config.retry_backoff_ms)
        self._failed: set[BrokerAddress] = set()  # tried since the last stream that worked
        self._subscribing = asyncio.Lock()
        self._keeper: asyncio.Task[None] | None = None
        self._logins: set[asyncio.Task[None]] = set()  # one for each stream
        self._has_left = False
        self._cluster_id: str | None = None  # of the cluster in which it has joined last

    async def subscribe(self, topics: Sequence[str]) -> None:
        """Joins with these topics, and stays a member. After an error, an earlier subscription goes on.

        :raises KafkaError: the brokers refuse, or do not respond within `default_api_timeout_ms`
        """
        # The consumer releases a job after its timeout. The broker's limit is for work that never lets it do so.
        timeout_ms = self._config.job_timeout_ms
        subscription = pb.Subscription(
            group=self._config.group_id,
            topics=topics,
            client_id=self._config.client_id,
            renew_locks=True,
            renew_for_ms=math.ceil(timeout_ms) + CLAIMED_MS if timeout_ms < _TIMEOUT_MS_MAX else 0,
        )
        async with self._subscribing:
            stream = await self._join_in_time(subscription)
            if self._has_left:
                stream.abort(NodeNotReadyError("the consumer has stopped"))
                return
            earlier, self._keeper = self._keeper, None
            await end_tasks(earlier)
            keep = self._keep(subscription, stream, self._on_joined(stream))
            self._keeper = start_task(keep, name="keep-membership")
            for name in topics:
                if self._cluster.cache.topic(name) is None:  # a misspelt name would look like an empty queue
                    logger.warning("subscribed_topic_missing topic=%s: the consumer waits until it is created", name)

    def leave(self) -> None:
        """Opens no more streams."""
        self._has_left = True
        if self._keeper is not None:
            self._keeper.cancel()

    async def close(self) -> None:
        self.leave()
        await end_tasks(self._keeper, *self._logins)
        self._keeper = None  # its exception would keep a channel alive: see `network/fork.py`
        await self._cluster.close()

    async def resume(self, ended: JobStream, error: KafkaError, held: Sequence[pb.Job]) -> JobStream:
        """Opens a stream that has the locks of these jobs, even after `leave`.

        :raises KafkaError: like `subscribe`
        """
        if is_refusal(error):
            raise error
        self._failed.add(ended.address)
        await self._pause(error)
        del ended.subscription.held[:]
        ended.subscription.held.extend(held)
        return await self._join_in_time(ended.subscription)

    async def check_brokers(self, stream: JobStream) -> None:
        """Asks all brokers that jobs depend on. A stream is silent both without jobs and while a leader is away.

        :raises KafkaError: the stream's broker, the coordinator or the leader of a partition does not answer
        """
        await call(self._cluster.channels.stub(stream.address).GetMetadata, MetadataRequest(), _ATTEMPT_MS)
        for entry in await self._describe_offsets(asks_leaders=True):
            if entry.topic in stream.subscription.topics and not entry.HasField("progress"):
                raise LeaderNotAvailableError(f"the leader of {entry.topic}-{entry.partition} does not answer")

    def keep_login(self, stream: JobStream, running: asyncio.Task[KafkaError]) -> None:
        if self._cluster.channels.logs_in:
            task = start_task(self._stay_logged_in(stream, running), name="stay-logged-in")
            self._logins.add(task)
            task.add_done_callback(self._logins.discard)

    async def _stay_logged_in(self, stream: JobStream, running: asyncio.Task[KafkaError]) -> None:
        """Renews a stream's login, even after `leave` or its replacement: it still holds the locks of running jobs."""
        now_s = asyncio.get_running_loop().time
        while True:
            await asyncio.wait([running], timeout=max(0, stream.log_in_at_s - now_s()))
            if running.done():
                return
            try:
                await stream.log_in_again(self._cluster.channels, _ATTEMPT_MS)
            except KafkaError as error:
                await self._pause(error)

    async def _join_in_time(self, subscription: pb.Subscription) -> JobStream:
        timeout_ms = self._config.default_api_timeout_ms
        last = "no response"
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_ms / 1000):
                while True:
                    try:
                        return await self._join(subscription)
                    except KafkaError as error:
                        if is_refusal(error):
                            raise
                        last = str(error)
                        await self._pause(error)
        raise KafkaTimeoutError(f"could not join the share group {subscription.group} within {timeout_ms} ms: {last}")

    async def _keep(self, subscription: pb.Subscription, stream: JobStream, running: asyncio.Task[KafkaError]) -> None:
        while True:
            await self._watch(subscription, stream, running)
            if running.done():
                self._failed.add(stream.address)
                await self._recover(running.result())
            # A stream that still works is used until the next one has joined.
            stream = await self._join_again(subscription)
            running = self._on_joined(stream)

    async def _watch(self, subscription: pb.Subscription, stream: JobStream, running: asyncio.Task[KafkaError]) -> None:
        """Returns when the stream has ended, or its broker leads none of the partitions."""
        now_s = asyncio.get_running_loop().time
        check_s = max(_STABLE_S, min(_CHECK_LEADERS_MS, self._config.metadata_max_age_ms) / 1000)
        began_s = now_s()
        while True:
            await asyncio.wait([running], timeout=check_s)
            if now_s() - began_s >= _STABLE_S:
                self._failed.clear()
                self._backoff.reset()
                self._cluster.waits.ended(self._goal)
            if running.done():
                return
            try:
                await self._cluster.refresh(subscription.topics)
                await self._set_up_late_topics()
            except KafkaError as error:
                await self._pause(error)
                continue
            if (leaders := self._leaders(subscription)) and stream.address not in leaders:
                return

    async def _join_again(self, subscription: pb.Subscription) -> JobStream:
        while not self._has_left:
            try:
                return await self._join(subscription)
            except KafkaError as error:
                await self._recover(error)
        raise asyncio.CancelledError  # gRPC has dropped the one from `leave`

    async def _recover(self, error: KafkaError) -> None:
        await self._pause(error)
        if is_refusal(error):
            self._on_refused(error)
            await asyncio.sleep(_STABLE_S)

    async def _pause(self, error: KafkaError) -> None:
        wait_ms = self._backoff.next_ms()
        self._cluster.waits.failed(self._goal, error)
        await asyncio.sleep(self._cluster.pause_ms(wait_ms) / 1000)

    async def _join(self, subscription: pb.Subscription) -> JobStream:
        await self._cluster.refresh(subscription.topics)
        cluster_id = self._cluster.cache.cluster_id
        address = self._choose(subscription)
        if self._cluster_id not in (None, cluster_id):
            await self._check_queue_was_kept(subscription)
        await self._set_up_if_new(subscription)
        subscription.generation += 1
        own = pb.Subscription(resume_key=uuid.uuid4().hex)
        own.MergeFrom(subscription)  # one that resumes a stream has its key
        try:
            # A join waits for the coordinator's replicas, so its timeout grows for all brokers together.
            with self._cluster.timeouts.attempt("TakeJobs", _ATTEMPT_MS) as attempt:
                timeout_ms = min(attempt.timeout_ms, self._config.request_timeout_ms)
                stream = await JobStream.join(self._cluster.channels, address, own, timeout_ms)
        except KafkaError:
            self._failed.add(address)
            raise
        self._cluster_id = cluster_id
        return stream

    async def _set_up_if_new(self, subscription: pb.Subscription) -> None:
        """Gives a new group the defaults of a queue. After a join, it would count as a running one."""
        if self._is_queue_checked:
            return
        try:
            is_new = not await self._topics_with_progress()
        except KafkaError as error:
            if is_refusal(error):
                return  # the join is refused too, and its error names what a worker needs
            raise
        if is_new:
            self._late_topics = {name for name in subscription.topics if self._cluster.cache.topic(name) is None}
            await self._set_up_queue(self._config, self._cluster, subscription.topics)
        self._is_queue_checked = True

    async def _set_up_late_topics(self) -> None:
        """Finishes the setup for topics that have been created since, for example by their first job."""
        if created := sorted(filter(self._cluster.cache.topic, self._late_topics)):
            await self._set_up_queue(self._config, self._cluster, created)
            self._late_topics.difference_update(created)

    async def _check_queue_was_kept(self, subscription: pb.Subscription) -> None:
        """Checks that a cluster which has replaced the former one knows how far the group has come (rule 51).

        A join would otherwise create the group without its settings, and repeat the finished jobs. It would
        also keep a restore that is still running from storing the group's progress.

        :raises IllegalStateError: the cluster lacks the group, or its progress in one of the topics
        """
        kept_topics = await self._topics_with_progress()
        existing_topics = set(filter(self._cluster.cache.topic, subscription.topics))
        if not kept_topics or not kept_topics.issuperset(existing_topics):
            raise IllegalStateError(
                f"another cluster has taken over, and lacks the progress of the queue {subscription.group!r}; when the "
                "restore has finished, run `klamm queues setup` again, and restart this worker"
            )

    async def _topics_with_progress(self) -> set[str]:
        """Returns the topics in which the group has start offsets."""
        return {partition.topic for partition in await self._describe_offsets(asks_leaders=False)}

    async def _describe_offsets(self, *, asks_leaders: bool) -> Sequence[SharePartitionOffsets]:
        request = DescribeShareGroupOffsetsRequest(
            group_id=self._config.group_id, all_partitions=True, with_ranges=not asks_leaders
        )
        coordinator = CoordinatorClient(self._cluster, self._config.group_id)
        try:
            response = await coordinator.call("DescribeShareGroupOffsets", request, _ATTEMPT_MS)
        finally:
            await coordinator.close()
        if response.error_code not in (ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND):
            raise error_for(response.error_code, response.error_message)
        return list(response.partitions)

    def _choose(self, subscription: pb.Subscription) -> BrokerAddress:
        """Returns a random leader, so that members spread as partitions do, or any broker if all leaders failed."""
        brokers = [BrokerAddress(broker.host, broker.port) for broker in self._cluster.cache.brokers.values()]
        if not brokers:
            raise NodeNotReadyError("the cluster has no running broker")
        if self._failed.issuperset(brokers):
            self._failed.clear()
        leaders = [address for address in self._leaders(subscription) if address not in self._failed]
        return self._cluster.random.choice(leaders or [address for address in brokers if address not in self._failed])

    def _leaders(self, subscription: pb.Subscription) -> list[BrokerAddress]:
        """Returns the leader's address for each subscribed partition that has a leader."""
        cache = self._cluster.cache
        topics = filter(None, map(cache.topic, subscription.topics))
        ids = [partition.leader for topic in topics for partition in topic.partitions if partition.leader is not None]
        return list(filter(None, map(cache.address_of, ids)))
