"""One call of TakeJobs. The broker is a member of the share group on behalf of its client.

The member takes jobs from every partition of its topics, and the coordinator reserves none for it. An assignment
spares a Kafka client connections, but would leave a worker idle while another partition has jobs. And each change of it
would end the locks of jobs that are being worked on.
"""

import asyncio
import math
import uuid
from collections import Counter, defaultdict, deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Iterable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from ...base.background import start_awaited
from ...cluster.image import MetadataImage, TopicImage
from ...cluster.security.acls import Operation, ResourceType
from ...node.process.memory_scale import MEMORY_SCALE
from ...proto.errors import (
    GroupAuthorizationFailedError,
    InvalidGroupIdError,
    InvalidRequestError,
    KafkaError,
    NetworkError,
)
from ...proto.forwarding_pb2 import ForwardedAcknowledgement, ForwardedPartition
from ...proto.identifiers import MAX_TOPIC_NAME_LENGTH, BrokerId
from ...proto.kafka_types import STRING_BYTES_MAX
from ...proto.records_pb2 import (
    Job,
    Joined,
    Subscription,
    TakeJobsRequest,
    TakeJobsResponse,
)
from ...transport.cancellation import end_tasks
from ..groups.coordinator import GroupCoordinator
from ..peers.forwarder import Forwarder
from ..security.sasl.exchange import LoginError
from ..shares.context import ShareContext
from .caller import Caller
from .held_jobs import HELD_MAX, HeldJobs, Timed
from .job_source import JobSource, acknowledge_timeout_ms
from .membership import Membership
from .outbox import RESULTS_MAX, Outbox

TOPICS_MAX: Final = 1_000
_KEPT_BYTES_MAX: Final = 256 * 1024
"""gRPC keeps a stream's last response until the next one. So a larger one is followed by an empty one."""


class _Unwritten(NamedTuple):
    """Jobs that count against the memory of their connection."""

    last_job_id: int
    size_bytes: int
    release: Callable[[], None]


class JobStream:
    """Implements `Taker`."""

    def __init__(
        self,
        forwarder: Forwarder,
        groups: GroupCoordinator,
        shares: ShareContext,
        caller: Caller,
        subscription: Subscription,
        timed: Timed,
    ) -> None:
        """Checks the subscription, and prepares the stream.

        :raises KafkaError: the subscription is not valid, or the client lacks a permission.
        """
        self._forwarder = forwarder
        self._topics = _topics_of(subscription)
        self._known: list[TopicImage | None] | None = None  # what the sources were made for; None before the join
        self._sources: dict[BrokerId, tuple[JobSource, asyncio.Task[None]]] = {}
        self._sources_by_partition: dict[tuple[str, int], JobSource] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_ending = False
        self._is_released = False
        self._shares = shares
        self._failure: BaseException | None = None
        self._allowed_in = -1  # the generation of the authorizer
        self._timed = timed
        self._unwritten: deque[_Unwritten] = deque()
        self.caller = caller
        self.outbox = Outbox()
        self.turns = asyncio.Lock()
        self.group_id = subscription.group
        key = subscription.resume_key and f"{caller.view.client.principal} {subscription.resume_key}"
        self.member_id = str(uuid.uuid5(uuid.NAMESPACE_OID, key) if key else uuid.uuid4())
        self.generation = subscription.generation
        self.renews_locks = subscription.renew_locks
        if subscription.client_id:
            caller.view.called = subscription.client_id[:MAX_TOPIC_NAME_LENGTH]
        self._check_permissions()  # before any part refers to this object, so that a refusal leaves no cycle
        retry_refusal = partial(shares.retry_refusal, self.group_id)
        self._held = HeldJobs(
            self.outbox,
            self._spawn,
            timed,
            retry_refusal,
            self._source_of,
            timeout_ms=acknowledge_timeout_ms(forwarder.links),
            reports_losses=self.renews_locks,
        )
        self._membership: Membership | None = Membership(forwarder.links, groups, self, self._topics)

    @property
    def leader_count(self) -> int:
        return len(self._sources)

    async def serve(
        self, first: TakeJobsRequest, requests: AsyncIterator[TakeJobsRequest]
    ) -> AsyncGenerator[TakeJobsResponse]:
        """Serves the stream, and yields its responses.

        Acknowledgements that were read get their results before an error ends the stream.

        :raises KafkaError: the group refuses the member, a request is not valid, or the client has lost a permission.
        """
        membership = self._membership
        assert membership is not None, "a stream is served once"
        try:
            if not first.subscription.held:  # otherwise it has joined before, and its locks must not wait
                with self._timed():
                    await membership.join()
            if self._is_ending:
                raise self._failure or NetworkError("the client has left")
            self._spawn(membership.stay())
            self._known = []
            self._resume(first.subscription.held)
            self.metadata_applied(self._forwarder.image())
            if self.renews_locks:
                renew_for_ms = first.subscription.renew_for_ms
                self._spawn(self._held.renew_locks(self._lock_duration_ms, renew_for_ms, self._check_client))
            self._spawn(self._read(first, requests))
            yield TakeJobsResponse(joined=Joined(member_id=self.member_id))
            while (response := await self.outbox.next_response()) is not None:
                yield response
                if response.jobs and self._free_memory(response.jobs[-1].id) > MEMORY_SCALE.of(_KEPT_BYTES_MAX):
                    yield (response := TakeJobsResponse())
            if self._failure is not None:
                raise self._failure
            self._release()
            await membership.leave()
        finally:
            self.close()
            try:
                await end_tasks(*self._tasks)
            finally:
                self._forget_parts()

    def _forget_parts(self) -> None:
        """Breaks the reference cycles of a stream that has ended."""
        self._membership = None
        self._failure = None
        self._sources = {}
        self._sources_by_partition = {}
        self._held.detach()

    def _resume(self, held: Iterable[Job]) -> None:
        """Takes over the jobs that can have locks. The renewal of any other would be repeated for ever."""
        image = self._forwarder.image()
        topics = filter(
            None, map(image.topics.get, self._topics)
        )  # the client's permissions were checked only for these
        partition_counts = {topic.name: len(topic.partitions) for topic in topics}
        locks_max = self._shares.settings(self.group_id).share_partition_max_record_locks
        job_counts: Counter[tuple[str, int]] = Counter()
        for job in held:
            topic = job.record.topic
            partition = job.record.partition
            if 0 <= partition < partition_counts.get(topic, 0) and job_counts[topic, partition] < locks_max:
                job_counts[topic, partition] += 1
                self._held.add(job)
            else:
                self._held.refuse(job)

    def held_from(self, source: JobSource) -> list[ForwardedAcknowledgement]:
        return self._held.led_by(source)

    def _source_of(self, topic: str, partition: int) -> JobSource | None:
        return self._sources_by_partition.get((topic, partition))

    def _lock_duration_ms(self) -> int:
        return self._shares.settings(self.group_id).share_record_lock_duration_ms

    def end(self, failure: BaseException | None = None) -> None:
        """Takes no more jobs, and ends the stream after the results that are owed."""
        if self._is_ending:
            return
        self._is_ending = True
        self._failure = failure
        for _, task in self._sources.values():
            task.cancel()
        self._held.take_back(self.outbox.close())

    def close(self) -> None:
        """Releases all jobs and leaves the group, without a wait."""
        self._release()
        if self._membership is not None:
            self._membership.close()
        self._free_memory(math.inf)

    def _free_memory(self, last_job_id: float) -> int:
        """Frees the memory of the jobs that have been written, and returns their size in bytes."""
        freed_bytes = 0
        while self._unwritten and self._unwritten[0].last_job_id <= last_job_id:
            written = self._unwritten.popleft()
            written.release()
            freed_bytes += written.size_bytes
        return freed_bytes

    def _release(self) -> None:
        self.end()
        self._is_released = True
        for task in self._tasks:
            task.cancel()
        for source, _ in self._sources.values():
            source.close(is_interrupted=self._is_interrupted())

    def _is_interrupted(self) -> bool:
        """Returns True if this broker has ended the stream or its connection, and not for a mistake in a request."""
        try:
            self.caller.check_login()
        except LoginError:
            return True
        return self.caller.memory.is_expelled or not isinstance(self._failure, InvalidRequestError | None)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = start_awaited(work, name="job-stream")
        self._tasks.add(task)
        task.add_done_callback(self._task_ended)
        return task

    def _task_ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (failure := task.exception()) is not None:
            self.end(failure)

    async def _read(self, first: TakeJobsRequest, requests: AsyncIterator[TakeJobsRequest]) -> None:
        self._receive(first)
        async for request in requests:
            if self._is_ending:
                return
            if request.HasField("subscription"):
                raise InvalidRequestError("only the first request has a subscription; open another stream to change it")
            self._receive(request)
            await self.outbox.until_requests_are_taken()
        self.end()

    def _receive(self, request: TakeJobsRequest) -> None:
        if request.take < 0 or len(request.acknowledgements) > RESULTS_MAX:
            raise InvalidRequestError(f"take must be 0 or more, and a request may have {RESULTS_MAX} acknowledgements")
        self._check_permissions()
        if request.acknowledgements:
            self._held.acknowledge(request.acknowledgements)
        if request.stop:
            self.outbox.stop()
        elif not self._is_ending:
            self.outbox.add_credit(request.take)

    def deliver(self, source: JobSource, jobs: Sequence[Job]) -> None:
        """Sends as many as the client wants now, and returns the others to their leader."""
        if not jobs:
            return
        try:
            self._check_client()
        except KafkaError, LoginError:
            source.give_back(jobs)
            raise
        partitions = {(record.topic, record.partition) for record in (job.record for job in jobs)}
        if any(self._source_of(topic, partition) is not source for topic, partition in partitions):
            source.give_back(jobs)  # the new leader has got this stream's claims already, and would deliver them again
            return
        count = 0 if self.caller.memory.is_full else min(len(jobs), self.outbox.credit)
        if count and not self.caller.may_be_sent(lambda: sum(job.ByteSize() for job in jobs[:count])):
            count = 0
        if count:
            self._held.add(*jobs[:count])
            size_bytes = self.outbox.add_jobs(jobs[:count])
            self._unwritten.append(_Unwritten(jobs[count - 1].id, size_bytes, self.caller.memory.hold(size_bytes)))
        if count < len(jobs):
            source.give_back(jobs[count:])

    def _check_client(self) -> None:
        self.caller.check_login()
        self._check_permissions()

    def _check_permissions(self) -> None:
        """Checks the client's permissions, at each request, delivery and renewal (rule 29).

        It is cheap unless the ACLs have changed.
        """
        view = self.caller.view
        generation = view.broker.authorizer.generation
        if generation == self._allowed_in:
            return
        if view.permissions.group_error(Operation.READ, self.group_id):
            raise GroupAuthorizationFailedError(
                view.permissions.needs(Operation.READ, ResourceType.GROUP, self.group_id)
            )
        for topic in self._topics:
            self.caller.check_readable(topic)
        self._allowed_in = generation

    def metadata_applied(self, image: MetadataImage) -> None:
        """Follows the topics and their leaders, even while the stream ends, so that its last results can be stored."""
        topics = [image.topics.get(name) for name in self._topics]
        if self._known is None or self._is_released or topics == self._known:
            return
        self._known = topics
        if self._membership is not None:
            self._membership.topics_changed()
        led = _by_leader(filter(None, topics))
        for leader in [leader for leader in self._sources if leader not in led]:
            source, task = self._sources.pop(leader)
            task.cancel()
            source.set_partitions(())
            source.close(is_interrupted=True)  # that broker may believe that it still leads
        for leader in led:
            if leader not in self._sources:
                source = JobSource(self, self._forwarder.links, leader)
                self._sources[leader] = source, self._spawn(source.run())
        self._sources_by_partition = {
            (partition.topic, partition.partition): self._sources[leader][0]
            for leader, partitions in led.items()
            for partition in partitions
        }
        for leader, partitions in led.items():
            self._sources[leader][0].set_partitions(partitions)


def _by_leader(topics: Iterable[TopicImage]) -> dict[BrokerId, list[ForwardedPartition]]:
    led = defaultdict(list)
    for topic in topics:
        for partition in topic.partitions:
            if partition.leader is not None:
                name = ForwardedPartition(
                    topic=topic.name,
                    topic_id=topic.topic_id.bytes,
                    partition=partition.partition,
                    leader_epoch=partition.leader_epoch,
                )
                led[partition.leader].append(name)
    return led


def _topics_of(subscription: Subscription) -> list[str]:
    if not 0 < len(subscription.topics) <= TOPICS_MAX:
        raise InvalidRequestError(f"the first request needs a subscription with a group and 1 to {TOPICS_MAX} topics")
    if not 0 < len(subscription.group.encode()) <= STRING_BYTES_MAX:
        raise InvalidGroupIdError(f"the subscription needs a group with a name of 1 to {STRING_BYTES_MAX} bytes")
    is_valid = len(subscription.held) <= HELD_MAX and all(0 < job.id < 2**62 for job in subscription.held)
    if not is_valid or bool(subscription.resume_key) != (subscription.generation > 0):
        raise InvalidRequestError(f"to resume, give a resume_key, a generation from 1, and up to {HELD_MAX} held jobs")
    return sorted(set(subscription.topics))
